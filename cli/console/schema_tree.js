// The tree of the schemas, tables and columns that the role can read.

import { read } from './api.js';
import { button, empty, errorBox, html, update } from './dom.js';
import { number } from './format.js';

const TABLES_SHOWN = 200;
const COLUMNS = `
  SELECT quote_ident(nspname) AS schema, quote_ident(relname) AS name, quote_ident(attname) AS field, format_type(atttypid, atttypmod) AS type
  FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace JOIN pg_attribute ON attrelid = c.oid
  WHERE relkind IN ('r', 'v', 'm') AND attnum > 0 AND NOT attisdropped
    AND nspname !~ '^(pg_|_?timescaledb_|information_schema$|hypertide$)'
    AND has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
  ORDER BY nspname <> 'public', nspname, relname, attnum`;

export class SchemaTree {
  /** Each has a schema, a name, a path and columns. All names are quoted where SQL needs that. */
  tables = [];
  opened = new Set();
  filter = html('input', { type: 'search', placeholder: 'Table or column', 'aria-label': 'Find a table or column', oninput: () => this.draw() });
  list = html('div.scroll', empty('Loading…'));
  element = html('section.card.tree', { 'aria-label': 'Tables and columns' }, html('header', this.filter), this.list);

  /** A click on a name passes it to `insert`. */
  constructor(insert) {
    this.insert = insert;
  }

  async load() {
    this.loading?.abort();
    const { signal } = this.loading = new AbortController();
    try {
      const [rows] = await read([COLUMNS], signal);
      const byPath = Map.groupBy(rows, ({ schema, name }) => (schema === 'public' ? name : `${schema}.${name}`));
      this.tables = [...byPath].map(([path, columns]) => ({ path, schema: columns[0].schema, name: columns[0].name, columns }));
      this.draw();
    } catch (error) {
      if (!signal.aborted) update(this.list, errorBox(error));
    }
  }

  draw() {
    const matches = (name) => name.toLowerCase().includes(this.filter.value.toLowerCase());
    const found = this.tables.filter(({ path, columns }) => matches(path) || columns.some(({ field }) => matches(field)));
    update(this.list,
      [...Map.groupBy(found.slice(0, TABLES_SHOWN), (row) => row.schema)].map(([schema, tables]) =>
        [html('h2.subline', schema), tables.map((row) => this.drawTable(row, (field) => this.filter.value && matches(field)))]),
      found.length === 0 && empty('No tables.'),
      found.length > TABLES_SHOWN && empty(`Search to find the other ${number(found.length - TABLES_SHOWN)}.`));
  }

  drawTable({ path, name, columns }, isSought) {
    const isOpen = this.opened.has(path);
    const toggle = () => {
      if (!this.opened.delete(path)) this.opened.add(path);
      this.draw();
    };
    return html('div',
      html('div.row', button('›', toggle, { 'aria-expanded': String(isOpen), 'aria-label': `Columns of ${path}` }),
        button(name, () => this.insert(path), { title: path })),
      columns.filter(({ field }) => isOpen || isSought(field)).map(({ field, type }) =>
        html('div.row.apart.field', { title: `${field} ${type}` }, button(field, () => this.insert(field)), html('span.subline', type))));
  }
}
