package app;

import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.cloud.client.loadbalancer.LoadBalanced;
import org.springframework.context.annotation.Bean;
import org.springframework.core.env.Environment;
import org.springframework.web.client.RestTemplate;
import org.springframework.web.servlet.function.RouterFunction;
import org.springframework.web.servlet.function.RouterFunctions;
import org.springframework.web.servlet.function.ServerResponse;

@SpringBootApplication
public class Main {
    public static void main(String[] arguments) {
        SpringApplication.run(Main.class, arguments);
    }

    @Bean
    @LoadBalanced
    RestTemplate client() {
        return new RestTemplate();
    }

    @Bean
    RouterFunction<ServerResponse> routes(RestTemplate client, Environment environment) {
        String url = "http://" + System.getenv("SERVICE") + "/";
        return RouterFunctions.route()
                .GET("/call", request -> ServerResponse.ok().body(client.getForObject(url, String.class)))
                .GET("/greeting", request -> ServerResponse.ok().body(environment.getProperty("greeting")))
                .GET("/*", request -> ServerResponse.ok().body(System.getenv("HOST")))
                .onError(Exception.class, (error, request) -> ServerResponse.status(502).body(error.toString()))
                .build();
    }
}
