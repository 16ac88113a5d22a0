package app;

import com.orbitz.consul.Consul;
import java.util.List;
import java.util.Map;

/** Prints one value of each response. The client throws if a response lacks a field. */
public class Main {
    public static void main(String[] arguments) throws Exception {
        var consul = Consul.builder()
            .withUrl("http://" + System.getenv("CONSUL_HTTP_ADDR"))
            .withAclToken(System.getenv("CONSUL_HTTP_TOKEN"))
            .build();
        var agent = consul.agentClient();
        var health = consul.healthClient();
        var catalog = consul.catalogClient();
        agent.register(81, 60L, "shop", "shop-1", List.of("blue"), Map.of());
        agent.pass("shop-1");

        var node = agent.getAgent().getConfig().getNodeName();
        List.of(
            health.getHealthyServiceInstances("shop").getResponse().get(0).getService().getPort(),
            catalog.getService("shop").getResponse().get(0).getServiceId(),
            catalog.getNode(node).getResponse().getServices().keySet(),
            health.getNodeChecks(node).getResponse().get(0).getCheckId(),
            agent.getServices().get("shop-1").getTags(),
            agent.getChecks().get("service:shop-1").getStatus(),
            agent.getMembers().size(),
            catalog.getNodes().getResponse().size()
        ).forEach(System.out::println);
        consul.destroy();
    }
}
