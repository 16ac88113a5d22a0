package app;

import com.sun.net.httpserver.HttpServer;
import java.net.InetSocketAddress;
import org.apache.dubbo.common.utils.NetUtils;
import org.apache.dubbo.config.ProtocolConfig;
import org.apache.dubbo.config.ReferenceConfig;
import org.apache.dubbo.config.ServiceConfig;
import org.apache.dubbo.config.bootstrap.DubboBootstrap;

public class Main implements Shop {
    private static final String HOST = System.getenv("HOST");
    private static final int PORT = Integer.parseInt(System.getenv("PORT"));

    public static void main(String[] arguments) throws Exception {
        // Dubbo's settings reject loopback addresses, and it would register one of the machine instead.
        var detected = NetUtils.class.getDeclaredField("HOST_ADDRESS");
        detected.setAccessible(true);
        detected.set(null, HOST);
        // All processes would listen on the same console port.
        System.setProperty("dubbo.application.qos-enable", "false");

        if (System.getenv("ROLE").equals("provider")) {
            provide();
        } else {
            call();
        }
    }

    @Override
    public String host() {
        return HOST;
    }

    private static void provide() {
        var service = new ServiceConfig<Shop>();
        service.setInterface(Shop.class);
        service.setRef(new Main());
        DubboBootstrap.getInstance()
                .application(System.getenv("SERVICE"))
                .protocol(new ProtocolConfig("dubbo", PORT))
                .service(service)
                .start()
                .await();
    }

    private static void call() throws Exception {
        var reference = new ReferenceConfig<Shop>();
        reference.setInterface(Shop.class);
        DubboBootstrap.getInstance().application("caller").reference(reference).start();
        Shop shop = reference.get();

        var server = HttpServer.create(new InetSocketAddress(HOST, PORT), 0);
        server.createContext("/call", exchange -> {
            try {
                byte[] body = shop.host().getBytes();
                exchange.sendResponseHeaders(200, body.length);
                exchange.getResponseBody().write(body);
            } catch (RuntimeException error) {
                exchange.sendResponseHeaders(502, -1);
            }
            exchange.close();
        });
        server.start();
    }
}
