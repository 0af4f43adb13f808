import java.net.URI;

/** Prints the body at a URL. Java tries only one address of a name, and prefers IPv4. */
public class Get {
    public static void main(String[] arguments) throws Exception {
        var connection = URI.create(arguments[0]).toURL().openConnection();
        connection.setConnectTimeout(10_000);
        connection.setReadTimeout(10_000);
        connection.getInputStream().transferTo(System.out);
    }
}
