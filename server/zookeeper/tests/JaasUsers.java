import java.nio.charset.StandardCharsets;
import java.nio.file.Path;
import java.security.NoSuchAlgorithmException;
import java.security.URIParameter;
import java.util.HexFormat;
import java.util.TreeMap;
import javax.security.auth.login.Configuration;

/**
 * Reads the JAAS files DIRECTORY/0 to DIRECTORY/COUNT-1 with Java's parser. Prints a line for each,
 * with the users of the section Server as NAME=PASSWORD in hexadecimal. The line is empty if the
 * file violates the grammar, and `variable` if a system property is missing or empty.
 */
public class JaasUsers {
    public static void main(String[] arguments) {
        for (int number = 0; number < Integer.parseInt(arguments[1]); number++) {
            System.out.println(describe(Path.of(arguments[0], Integer.toString(number))));
        }
    }

    static String describe(Path file) {
        try {
            var parameter = new URIParameter(file.toUri());
            var line = new StringBuilder();
            users(Configuration.getInstance("JavaLoginConfig", parameter))
                .forEach((name, password) -> line.append(name + "=" + password + " "));
            return line.toString();
        } catch (NoSuchAlgorithmException | IllegalArgumentException invalid) {
            String reason = invalid + " " + invalid.getCause();
            return reason.contains("expand") || reason.contains("can't be empty") ? "variable" : "";
        }
    }

    static TreeMap<String, String> users(Configuration configuration) {
        var users = new TreeMap<String, String>();
        var modules = configuration.getAppConfigurationEntry("Server");
        if (modules == null) {
            return users;
        }
        for (var module : modules) {
            module.getOptions().forEach((name, value) -> {
                if (name.startsWith("user_")) {
                    users.put(hex(name.substring("user_".length())), hex((String) value));
                }
            });
        }
        return users;
    }

    static String hex(String text) {
        return HexFormat.of().formatHex(text.getBytes(StandardCharsets.UTF_8));
    }
}
