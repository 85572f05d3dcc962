import com.google.gson.JsonParser;
import io.microraft.statemachine.StateMachine;
import java.util.List;
import java.util.Map;
import java.util.TreeMap;
import java.util.function.Consumer;

/** The state machine. An operation is a request as JSON, and its result the response's body. */
final class Store implements StateMachine {
    TreeMap<String, Long> values = new TreeMap<>();

    @Override
    public Map<String, Object> runOperation(long index, Object operation) {
        if (operation.equals(getNewTermOperation())) {
            return null;
        }
        var request = JsonParser.parseString((String) operation).getAsJsonObject();
        var type = request.get("type").getAsString();
        var key = request.get("key").getAsString();
        Long value = values.get(key);
        if (type.equals("write")) {
            values.put(key, request.get("value").getAsLong());
            return Io.object("type", "write_ok");
        } else if (value == null) {
            return Io.object("type", "error", "code", 20);
        } else if (type.equals("read")) {
            return Io.object("type", "read_ok", "value", value);
        } else if (value != request.get("from").getAsLong()) {
            return Io.object("type", "error", "code", 22);
        }
        values.put(key, request.get("to").getAsLong());
        return Io.object("type", "cas_ok");
    }

    @Override
    public void takeSnapshot(long index, Consumer<Object> chunks) {
        chunks.accept(Io.encode(values));
    }

    @Override
    public void installSnapshot(long index, List<Object> chunks) {
        values = Io.decode((String) chunks.get(0));
    }

    @Override
    public Object getNewTermOperation() {
        return "";
    }
}
