import com.google.gson.JsonParser;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;

/** MicroRaft as a program for the Raft tester (docs/reference/raft-tester.md). */
public final class Main {
    public static void main(String[] arguments) throws IOException {
        var lines = new BufferedReader(new InputStreamReader(System.in));
        Node node = null;
        for (String line; (line = lines.readLine()) != null; ) {
            var input = JsonParser.parseString(line).getAsJsonObject();
            var body = input.getAsJsonObject("body");
            long now = input.get("now").getAsLong();
            if (body.get("type").getAsString().equals("init")) {
                node = new Node(body, now);
            }
            System.out.print(node.step(input.get("src").getAsString(), body, now));
            System.out.flush();
        }
    }
}
