import com.google.gson.Gson;
import com.google.gson.GsonBuilder;
import io.microraft.RaftEndpoint;
import io.microraft.model.message.RaftMessage;
import io.microraft.transport.Transport;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.ObjectInputStream;
import java.io.ObjectOutputStream;
import java.io.Serializable;
import java.util.Base64;
import java.util.Map;
import java.util.TreeMap;

/** The output of a node. MicroRaft's messages travel in Java's serialization. */
final class Io implements Transport {
    static final Gson JSON = new GsonBuilder().serializeNulls().create();

    record Endpoint(String name) implements RaftEndpoint, Serializable {
        @Override
        public Object getId() {
            return name;
        }
    }

    private final String name;
    private final StringBuilder output = new StringBuilder();

    Io(String name) {
        this.name = name;
    }

    /** Returns a JSON object from alternating keys and values. Map.of has no fixed order. */
    static Map<String, Object> object(Object... pairs) {
        var object = new TreeMap<String, Object>();
        for (int at = 0; at < pairs.length; at += 2) {
            object.put((String) pairs[at], pairs[at + 1]);
        }
        return object;
    }

    void write(String destination, Map<String, Object> body) {
        output.append(JSON.toJson(object("src", name, "dest", destination, "body", body)));
        output.append('\n');
    }

    String takeOutput() {
        var lines = output.toString();
        output.setLength(0);
        return lines;
    }

    @Override
    public void send(RaftEndpoint target, RaftMessage message) {
        var type = message.getClass().getSimpleName().replaceAll("Default|OrBuilder", "");
        var body = object("type", type, "term", message.getTerm(), "raft", encode(message));
        write((String) target.getId(), body);
    }

    @Override
    public boolean isReachable(RaftEndpoint endpoint) {
        return true;
    }

    static String encode(Object value) {
        var bytes = new ByteArrayOutputStream();
        try (var stream = new ObjectOutputStream(bytes)) {
            stream.writeObject(value);
        } catch (IOException error) {
            throw new IllegalStateException(error);
        }
        return Base64.getEncoder().encodeToString(bytes.toByteArray());
    }

    @SuppressWarnings("unchecked")
    static <T> T decode(String text) {
        var bytes = new ByteArrayInputStream(Base64.getDecoder().decode(text));
        try (var stream = new ObjectInputStream(bytes)) {
            return (T) stream.readObject();
        } catch (IOException | ClassNotFoundException error) {
            throw new IllegalStateException(error);
        }
    }
}
