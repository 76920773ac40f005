#!/usr/bin/env bash
# Installs real drivers, frameworks, tools and applications, and gives each its everyday job on a fresh server. The jobs are the files
# cli/tests/clients/*/TOOL_job.*; docs/guide/clients.md describes them.
#
# Needs Debian 12 with Python 3.11 and Node.js 26. Packages of PyPI and npm go into the target directory; missing packages of
# Debian are installed with apt-get.
set -euo pipefail
cd "$(dirname "$0")/.."
target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
installed=$target/clients
jobs=$PWD/cli/tests/clients
JOB_SECONDS_MAX=1800
# Errors in the logs of applications. Zabbix numbers those of its database from Z3001.
LOGGED_ERROR='\b(ERROR|CRITICAL|FATAL|Traceback|Z300[0-9]|query failed|PHP Fatal)\b|^ *[0-9]+:[0-9:.]+ .*\b([Cc]annot|[Ff]ailed|[Ee]rror)\b'

list_tools() {
    basename -a "$jobs"/*/*_job.* | sed 's/_job\..*//'
}

usage() {
    cat <<END
usage: scripts/clients.sh [--postgresql] [TOOL...]

  --postgresql  runs the jobs against PostgreSQL, which proves the jobs themselves

An application runs on both servers, and the result has the times of both.
HYPERTIDE_BIN names a binary to use instead of building one. Without TOOL, all of these run:

$(list_tools | fmt -w 120)
END
}

install_debian() {
    local package missing=() sudo=()
    for package in "$@"; do
        [ "$(dpkg-query -W -f '${db:Status-Status}' "$package" 2>/dev/null)" = installed ] || missing+=("$package")
    done
    [ ${#missing[@]} -gt 0 ] || return 0
    [ $EUID = 0 ] || sudo=(sudo)
    "${sudo[@]}" apt-get update -qq
    "${sudo[@]}" apt-get install -qq --no-install-recommends "${missing[@]}"
}

# Installs packages into the virtual environment with the first argument's name.
install_python() {
    local environment=$installed/$1 uv=$installed/uv/bin/uv
    if [ ! -x "$uv" ]; then
        python3 -m venv "$installed/uv"
        "$installed/uv/bin/pip" install --quiet --disable-pip-version-check uv==0.13.15
    fi
    [ -d "$environment" ] || "$uv" venv --quiet --python "$installed/uv/bin/python" "$environment"
    "$uv" pip install --quiet --python "$environment" "${@:2}"
}

# Unpacks Zabbix, whose installation would start services. Debian's frontend has a fixed path for its configuration.
install_zabbix() (
    install_debian php-{cli,bcmath,gd,mbstring,pgsql,xml} libcurl3-gnutls libevent-2.1-7 libodbc2 libopenipmi0 libsnmp40 libssh2-1
    mkdir -p "$installed/zabbix"
    cd "$installed/zabbix"
    [ ! -e bin ] || return 0
    apt-get download -qq zabbix-server-pgsql zabbix-frontend-php
    for package in *.deb; do dpkg --extract "$package" .; done
    sed -i "s/CConfigFile::CONFIG_FILE_PATH/getenv('ZABBIX_CONFIG')/" usr/share/zabbix/include/classes/core/ZBase.php
    ln -s usr/sbin bin
)

# Unpacks packages whose installation would start services into the directory with the first argument's name.
unpack_debian() (
    mkdir -p "$installed/$1"
    cd "$installed/$1"
    [ ! -e bin ] || return 0
    apt-get download -qq "${@:2}"
    for package in *.deb; do dpkg --extract "$package" .; done
    ln -s usr/bin bin
)

install_tool() {
    install_debian postgresql-15
    install_python python 'psycopg[binary]==3.3.11'
    case $1 in
    adbc | flight_sql) install_python python adbc-driver-{postgresql,flightsql}==1.13.0 pyarrow==27.0.0 ;;
    alembic | sqlalchemy) install_python python alembic==1.20.1 sqlalchemy==2.1.10 ;;
    asyncpg) install_python python asyncpg==0.32.0 ;;
    dbt) install_python dbt dbt-core==1.10.23 dbt-postgres==1.11.0 'psycopg[binary]==3.3.11' ;;
    django) install_python python django==5.2.20 ;;
    django_timescaledb) install_python python django==5.2.20 django-timescaledb==0.2.13 ;;
    influxdb) install_python python influxdb==5.3.2 influxdb-client==1.50.0 influxdb3-python==0.21.0 pyarrow==27.0.0 ;;
    jdbc) install_debian openjdk-17-jdk-headless libpostgresql-jdbc-java ;;
    knex | node_pg) npm install --silent --no-audit --prefer-offline --prefix "$installed/node" pg@8.23.1 knex@3.3.0 ;;
    mlflow) install_python mlflow mlflow==3.19.0 psycopg2-binary==2.9.13 'psycopg[binary]==3.3.11' ;;
    opentelemetry) install_python python opentelemetry-{sdk,exporter-otlp-proto-{grpc,http}}==1.46.2 ;;
    pandas | polars) install_python python pandas==3.1.2 polars==2.2.0 connectorx==0.4.6 pyarrow==27.0.0 sqlalchemy==2.1.10 ;;
    pgadmin)
        install_debian chromium
        install_python pgadmin pgadmin4==9.18 playwright==1.66.1
        ;;
    pgbouncer) install_debian pgbouncer ;;
    pgcli) install_python python pgcli==4.7.1 ;;
    postgres_exporter) install_debian prometheus-postgres-exporter ;;
    procrastinate) install_python python procrastinate==3.10.0 ;;
    prometheus) unpack_debian prometheus prometheus prometheus-node-exporter ;;
    psqlodbc)
        install_debian odbc-postgresql unixodbc
        install_python python pyodbc==5.5.0
        ;;
    psycopg2) install_python python psycopg2-binary==2.9.13 ;;
    sequelize) npm install --silent --no-audit --prefer-offline --prefix "$installed/node" pg@8.23.1 sequelize@6.37.8 ;;
    typeorm) npm install --silent --no-audit --prefer-offline --prefix "$installed/node" pg@8.23.1 typeorm@0.3.31 ;;
    vmagent) unpack_debian vmagent victoria-metrics prometheus prometheus-node-exporter ;;
    zabbix) install_zabbix ;;
    esac
}

# PostgreSQL's server refuses to run as root.
unprivileged() {
    if [ $EUID = 0 ]; then runuser -u postgres -- "$@"; else "$@"; fi
}

# Starts a PostgreSQL in the directory with the given name, and sets `port`.
start_postgresql() {
    port=$("$installed/python/bin/python" -c 'import socket; print(socket.create_server(("127.0.0.1", 0)).getsockname()[1])')
    mkdir "$scratch/$1"
    [ $EUID != 0 ] || chown postgres "$scratch/$1"
    unprivileged initdb --no-sync --auth trust --username hypertide --locale C.UTF-8 "$scratch/$1" >/dev/null
    unprivileged pg_ctl start --silent -D "$scratch/$1" -l "$scratch/$1/log" -o "-p $port -h 127.0.0.1 -k '' -c timezone=UTC"
    createdb -h 127.0.0.1 -p "$port" -U hypertide hypertide
}

# Starts Hypertide with its log in the given file, and sets `port`, FLIGHT_URL and HTTP_URL.
start_hypertide() {
    local ready
    mkfifo "$scratch/ready"
    RUST_LOG=info "$HYPERTIDE_BIN" dev --data 2 --base-port 0 --dir "$scratch/hypertide" >"$scratch/ready" 2>"$1" &
    hypertide_pid=$!
    exec 3<"$scratch/ready"
    if ! read -r -t 120 -u 3 ready || [[ ! $ready =~ -p\ ([0-9]+) ]]; then
        echo "Hypertide did not start; see $1" >&2
        return 1
    fi
    port=${BASH_REMATCH[1]}
    FLIGHT_URL=grpc://$(sed -n 's/.* flight="\([^"]*\)".*/\1/p' "$1")
    HTTP_URL=$(sed -n 's|.* console="\([^"]*\)/".*|\1|p' "$1")
    export FLIGHT_URL HTTP_URL
}

stop_servers() {
    local file
    if [ -n "${hypertide_pid:-}" ] && kill "$hypertide_pid"; then wait "$hypertide_pid" || true; fi
    for file in "$scratch"/*/postmaster.pid; do
        [ ! -e "$file" ] || unprivileged pg_ctl stop --silent -m immediate -D "${file%/*}"
    done
    rm -rf "$scratch"
}

is_application() {
    compgen -G "$jobs/applications/$1_job.*" >/dev/null
}

# Prints the processor seconds of the server, with its running and ended children.
server_seconds() {
    local pid=${hypertide_pid:-$(head -n 1 "$scratch/server/postmaster.pid")}
    # Processes end while they are listed.
    { cat /proc/[0-9]*/stat 2>/dev/null || true; } | awk -v pid="$pid" -v hertz="$(getconf CLK_TCK)" \
        '$1 == pid || $4 == pid { ticks += $14 + $15 + $16 + $17 } END { printf "%.1f", ticks / hertz }'
}

# Runs the job of a tool in an empty directory, with servers of its own.
run_job() (
    set -e
    job=$(echo "$jobs"/*/"$1"_job.*)
    scratch=$(mktemp -d)
    trap stop_servers EXIT
    chmod 755 "$scratch"
    mkdir "$scratch/job"
    cd "$scratch/job"
    if [[ $job = *.sql || $1 =~ ^(pg_dump|pg_restore)$ ]] || grep -q POSTGRES_URL "$job"; then
        start_postgresql peer
        export POSTGRES_URL=postgresql://hypertide@127.0.0.1:$port/hypertide
    fi
    if [ "$SERVER_KIND" = postgresql ]; then start_postgresql server; else start_hypertide "$installed/logs/$1.server.log"; fi
    export PGHOST=127.0.0.1 PGPORT=$port PGUSER=hypertide PGDATABASE=hypertide
    if is_application "$1"; then
        psql -q -v ON_ERROR_STOP=1 -c "CREATE USER $1" -c "CREATE DATABASE $1 OWNER $1"
        PGUSER=$1 PGDATABASE=$1
    fi
    export DATABASE_URL=postgresql://$PGUSER@127.0.0.1:$port/$PGDATABASE
    case $job in
    *.java) program=(java -cp /usr/share/java/postgresql.jar) ;;
    *.js) program=(node) ;;
    *.py) program=(python -u) ;;
    *.sh) program=(bash) ;;
    *.sql) program=(python -u "$jobs/statements/compare_answers.py") ;;
    esac
    SECONDS=0
    PATH=$installed/$1/bin:$installed/python/bin:$PATH timeout --verbose $JOB_SECONDS_MAX "${program[@]}" "$job" </dev/null
    echo "$SECONDS s, $(server_seconds) s of the server's processor time"
)

# Runs the job of a tool with its output in the given file, and prints the result.
report_job() {
    local status result=ok
    # In a condition, the function would go on after its errors.
    set +e
    run_job "$1" >"$2" 2>&1
    status=$?
    set -e
    if is_application "$1"; then
        result="ok on $SERVER_KIND: $(tail -n 1 "$2")"
        ! grep -qE "$LOGGED_ERROR" "$2" || status=1
    fi
    [ $status = 0 ] || result="FAILED, see $2" failures=$((failures + 1))
    printf '%-18s %-40.40s %s\n' "$1" "$(head -n 1 "$2")" "$result"
}

export SERVER_KIND=hypertide
case ${1:-} in
--postgresql) SERVER_KIND=postgresql && shift ;;
--help | -h) usage && exit ;;
esac
tools=("$@")
[ $# -gt 0 ] || mapfile -t tools < <(list_tools)
for tool in "${tools[@]}"; do
    grep -qxF -- "$tool" <(list_tools) || { usage >&2 && exit 2; }
done

if [ "$SERVER_KIND" = hypertide ]; then
    [ -n "${HYPERTIDE_BIN:-}" ] || cargo build --release --workspace --bin hypertide
    HYPERTIDE_BIN=$(realpath -e "${HYPERTIDE_BIN:-$target/release/hypertide}")
    export HYPERTIDE_BIN
fi
# These would direct the tools to another server.
unset "${!PG@}" HYPERTIDE_DIR HYPERTIDE_PG HYPERTIDE_FLIGHT HYPERTIDE_ACCESS HYPERTIDE_CERTS HYPERTIDE_ROLE
export PATH=/usr/lib/postgresql/15/bin:$PATH:/usr/sbin NODE_PATH=$installed/node/node_modules
export PYTHONPATH=$jobs PYTHONPYCACHEPREFIX=$installed/bytecode PSQLRC=/dev/null TZ=UTC
export DO_NOT_TRACK=true MLFLOW_DISABLE_TELEMETRY=true MLFLOW_MODEL_CATALOG_URI=''
mkdir -p "$installed/logs"

failures=0
for tool in "${tools[@]}"; do
    [[ $SERVER_KIND = hypertide || ! $tool =~ ^(django_timescaledb|flight_sql|influxdb|opentelemetry|prometheus|vmagent)$ ]] || continue
    install_tool "$tool" >&2
    report_job "$tool" "$installed/logs/$tool.log"
    if [ "$SERVER_KIND" = hypertide ] && is_application "$tool"; then
        SERVER_KIND=postgresql report_job "$tool" "$installed/logs/$tool.postgresql.log"
    fi
done
[ $failures = 0 ]
