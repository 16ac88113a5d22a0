package app;

import jakarta.servlet.GenericServlet;
import jakarta.servlet.ServletRequest;
import jakarta.servlet.ServletResponse;
import java.io.IOException;
import org.apache.catalina.startup.Tomcat;

/** Responds with the name of the servlet that Tomcat has chosen. */
public class Main extends GenericServlet {
    @Override
    public void service(ServletRequest request, ServletResponse response) throws IOException {
        response.getWriter().print(getServletName());
    }

    public static void main(String[] arguments) throws Exception {
        var tomcat = new Tomcat();
        tomcat.setPort(Integer.parseInt(System.getenv("PORT")));
        tomcat.getConnector().setProperty("address", System.getenv("HOST"));
        tomcat.getConnector().setEncodedSolidusHandling("decode");

        var context = tomcat.addContext("", null);
        Tomcat.addServlet(context, "open", new Main()).addMapping("/");
        var restricted = Tomcat.addServlet(context, "restricted", new Main());
        for (var path : new String[] {"/admin/*", "/metrics", "/api/keys"}) {
            restricted.addMapping(path);
        }
        tomcat.start();
        tomcat.getServer().await();
    }
}
