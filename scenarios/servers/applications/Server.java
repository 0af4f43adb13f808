// The application in the HTTP server of the JDK. calls.py describes its paths.

import com.sun.net.httpserver.HttpExchange;
import com.sun.net.httpserver.HttpServer;
import java.io.IOException;
import java.net.InetSocketAddress;
import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HashMap;
import java.util.HexFormat;

public class Server {
    public static void main(String[] arguments) throws IOException {
        var server = HttpServer.create(new InetSocketAddress("127.0.0.1", Integer.parseInt(arguments[0])), 0);
        server.createContext("/", exchange -> {
            try (exchange) {
                answer(exchange);
            } catch (InterruptedException | NoSuchAlgorithmException error) {
                throw new IOException(error);
            }
        });
        Runtime.getRuntime().addShutdownHook(new Thread(() -> server.stop(1)));
        server.start();
    }

    static void answer(HttpExchange exchange) throws IOException, InterruptedException, NoSuchAlgorithmException {
        var digest = MessageDigest.getInstance("SHA-1").digest(exchange.getRequestBody().readAllBytes());
        var uri = exchange.getRequestURI();
        var query = new HashMap<String, String>();
        for (var pair : uri.getQuery().split("&")) {
            query.put(pair.split("=")[0], pair.split("=")[1]);
        }
        var status = Integer.parseInt(uri.getPath().split("/")[1]);
        var size = Integer.parseInt(uri.getPath().split("/")[2]);
        var line = exchange.getRequestMethod() + " " + uri + " " + HexFormat.of().formatHex(digest) + "\n";
        Thread.sleep(Long.parseLong(query.get("wait")));
        // The length -1 stands for no body, and 0 for a chunked body.
        if (size == 0 || exchange.getRequestMethod().equals("HEAD")) {
            exchange.sendResponseHeaders(status, -1);
            return;
        }
        exchange.sendResponseHeaders(status, query.get("stream").equals("1") ? 0 : size);
        exchange.getResponseBody().write(line.repeat(size / line.length() + 1).getBytes(), 0, size);
    }
}
