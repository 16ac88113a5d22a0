import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;

/** Registers with the class in docs/KengerNode.java, which the test adds to this file. */
public class Service {
    public static void main(String[] arguments) throws Exception {
        String host = arguments[0], namespace = arguments[2], members = System.getenv("KENGER_ENDPOINTS");
        int port = Integer.parseInt(arguments[1]);
        var server = HttpServer.create(new InetSocketAddress(host, port), 0);
        server.setExecutor(Executors.newFixedThreadPool(8));
        server.createContext("/", exchange -> {
            byte[] body = exchange.getRequestBody().readAllBytes();
            exchange.sendResponseHeaders(200, body.length == 0 ? -1 : body.length);
            exchange.getResponseBody().write(body);
            exchange.close();
        });
        server.start();
        var node = members == null ? null
            : new KengerNode(members.split(","), System.getenv("KENGER_TOKEN"), namespace, host, port, "v1");
        Runtime.getRuntime().addShutdownHook(new Thread(() -> {
            if (node != null) node.close();
            server.stop(1);
        }));
    }
}
