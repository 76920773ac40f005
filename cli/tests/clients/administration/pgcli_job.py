"""pgcli, through its classes: a query, backslash commands, and completion from the catalog."""

import pgcli
from checks import DATABASE_URL, create_readings, expect
from pgcli.completion_refresher import CompletionRefresher
from pgcli.pgcompleter import PGCompleter
from pgcli.pgexecute import PGExecute
from pgspecial import PGSpecial
from prompt_toolkit.document import Document


def column(command: str, position: int) -> list[object]:
    (result,) = executor.run(command, PGSpecial())
    return [row[position] for row in result[1]]


print(pgcli.__version__)
create_readings()
executor = PGExecute(dsn=DATABASE_URL)
expect(column("SELECT count(*) FROM readings", 0), [300])
expect(column(r"\dt+", 1), ["readings"])
expect(column(r"\d+ readings", 0), ["time", "device", "value"])
expect("hypertide" in column(r"\l", 0), True)
completer = PGCompleter()
for refresh in CompletionRefresher.refreshers.values():
    refresh(completer, executor)
for typed, offered in [("SELECT * FROM readi", "readings"), ("SELECT * FROM readings r WHERE r.dev", "device")]:
    expect(completer.get_completions(Document(typed), None)[0].text, offered)
