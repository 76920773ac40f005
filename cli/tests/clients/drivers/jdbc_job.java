import java.io.StringReader;
import java.sql.*;
import java.time.*;
import java.util.*;
import org.postgresql.PGConnection;
import org.postgresql.util.DriverInfo;

/** JDBC: batches, COPY, fetching in portions, metadata, and an updatable result. */
class JdbcJob {
    static final OffsetDateTime START = OffsetDateTime.parse("2024-01-01T00:00Z");

    public static void main(String[] arguments) throws Exception {
        System.out.println(DriverInfo.DRIVER_VERSION);
        var env = System.getenv();
        var url = "jdbc:postgresql://%s:%s/%s".formatted(env.get("PGHOST"), env.get("PGPORT"), env.get("PGDATABASE"));
        try (var connection = DriverManager.getConnection(url, env.get("PGUSER"), "")) {
            var statement = connection.createStatement();
            statement.execute("CREATE TABLE devices (id serial PRIMARY KEY, name varchar(20) NOT NULL UNIQUE)");
            statement.execute("CREATE TABLE readings (time timestamptz, device int REFERENCES devices, value float8, PRIMARY KEY (device, time))");
            if (env.get("SERVER_KIND").equals("hypertide")) statement.execute("SELECT create_hypertable('readings', 'time')");
            write(connection);
            read(connection);
            followMigration(connection);
            describe(connection.getMetaData());
            edit(connection);
        }
    }

    static void write(Connection connection) throws Exception {
        connection.setAutoCommit(false);
        var device = connection.prepareStatement("INSERT INTO devices (name) VALUES ('roof')", Statement.RETURN_GENERATED_KEYS);
        device.executeUpdate();
        expect(column(device.getGeneratedKeys(), "id"), "[1]");
        var insert = connection.prepareStatement("INSERT INTO readings VALUES (?, 1, ?)");
        for (int n = 0; n < 300; n++) {
            insert.setObject(1, START.plusMinutes(n));
            insert.setDouble(2, n);
            insert.addBatch();
        }
        expect(Arrays.stream(insert.executeBatch()).sum(), 300);
        var savepoint = connection.setSavepoint();
        expect(connection.createStatement().executeUpdate("DELETE FROM readings"), 300);
        connection.rollback(savepoint);
        var copy = connection.unwrap(PGConnection.class).getCopyAPI();
        expect(copy.copyIn("COPY devices (name) FROM STDIN", new StringReader("cellar\n")), 1);
        connection.commit();
    }

    static void read(Connection connection) throws SQLException {
        var query = connection.prepareStatement("SELECT time, time - ? FROM readings WHERE device = ANY (?) ORDER BY time");
        query.setObject(1, START);
        query.setArray(2, connection.createArrayOf("int4", new Integer[] {1, 2}));
        query.setFetchSize(70);
        var rows = query.executeQuery();
        int count = 0;
        for (; rows.next(); count++) {
            expect(rows.getObject(1, OffsetDateTime.class), START.plusMinutes(count));
            expect(((org.postgresql.util.PGInterval) rows.getObject(2)).getMinutes(), count % 60);
        }
        expect(count, 300);
        connection.setAutoCommit(true);
        var call = connection.prepareCall("{? = call upper(?)}");
        call.registerOutParameter(1, Types.VARCHAR);
        call.setString(2, "roof");
        call.execute();
        expect(call.getString(1), "ROOF");
    }

    /** The driver prepares a statement on the server, with binary results, after five executions. */
    static void followMigration(Connection connection) throws SQLException {
        var query = connection.prepareStatement("SELECT * FROM devices ORDER BY id");
        for (int n = 0; n < 7; n++) expect(column(query.executeQuery(), "name"), "[roof, cellar]");
        connection.createStatement().execute("ALTER TABLE devices ADD floor int DEFAULT 3");
        expect(column(query.executeQuery(), "floor"), "[3, 3]");
    }

    static void describe(DatabaseMetaData catalog) throws SQLException {
        expect(column(catalog.getTables(null, "public", "%", new String[] {"TABLE"}), "TABLE_NAME"), "[devices, readings]");
        expect(column(catalog.getColumns(null, "public", "devices", "%"), "TYPE_NAME"), "[serial, varchar, int4]");
        expect(column(catalog.getPrimaryKeys(null, "public", "readings"), "COLUMN_NAME"), "[device, time]");
        expect(column(catalog.getIndexInfo(null, "public", "readings", true, true), "COLUMN_NAME"), "[device, time]");
        expect(column(catalog.getImportedKeys(null, "public", "readings"), "PKTABLE_NAME"), "[devices]");
        expect(column(catalog.getTablePrivileges(null, "public", "devices"), "PRIVILEGE").contains("SELECT"), true);
        expect(column(catalog.getFunctionColumns(null, "pg_catalog", "repeat", "%"), "TYPE_NAME"), "[text, text, int4]");
        expect(column(catalog.getTypeInfo(), "TYPE_NAME").contains("timestamptz"), true);
        expect(catalog.getSQLKeywords().contains("vacuum"), true);
    }

    static void edit(Connection connection) throws SQLException {
        var statement = connection.createStatement(ResultSet.TYPE_SCROLL_INSENSITIVE, ResultSet.CONCUR_UPDATABLE);
        var rows = statement.executeQuery("SELECT id, name FROM devices ORDER BY id");
        var columns = rows.getMetaData();
        expect(List.of(columns.getTableName(2), columns.isNullable(2), columns.isAutoIncrement(1)), "[devices, 0, true]");
        rows.last();
        rows.updateString("name", "attic");
        rows.updateRow();
        expect(column(statement.executeQuery("SELECT name FROM devices ORDER BY id"), "name"), "[roof, attic]");
    }

    static List<String> column(ResultSet rows, String name) throws SQLException {
        var values = new ArrayList<String>();
        while (rows.next()) values.add(rows.getString(name));
        return values;
    }

    static void expect(Object actual, Object expected) {
        if (!actual.toString().equals(expected.toString())) throw new AssertionError("got " + actual + ", expected " + expected);
    }
}
