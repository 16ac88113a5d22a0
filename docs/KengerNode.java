import java.net.URI;
import java.net.http.*;
import java.time.Duration;
import java.util.concurrent.*;

public class KengerNode implements AutoCloseable {
    private final HttpClient http = HttpClient.newBuilder().connectTimeout(Duration.ofSeconds(2)).build();
    private final ScheduledExecutorService timer = Executors.newSingleThreadScheduledExecutor(task -> {
        Thread thread = new Thread(task, "kenger-heartbeat");
        thread.setDaemon(true);
        return thread;
    });
    private final String[] members;
    private final String token, address, registration;
    private int member;

    /** Registers host:port in the namespace. Call it when the service is ready. */
    public KengerNode(String[] members, String token, String namespace, String host, int port, String version) {
        this.members = members;
        this.token = token;
        address = "\"ns\":\"%s\",\"host\":\"%s\",\"port\":%d".formatted(namespace, host, port);
        registration = "{%s,\"metadata\":{\"version\":\"%s\"}}".formatted(address, version);
        send("node/register", registration);
        timer.scheduleWithFixedDelay(this::heartbeat, 10, 10, TimeUnit.SECONDS);
    }

    private void heartbeat() {
        if (send("heartbeat", "{" + address + "}") == 404) send("node/register", registration);
    }

    /** Returns the status, or 0 if no member responded. Tries the next member after a failure. */
    private synchronized int send(String path, String body) {
        int status = 0;
        for (int attempt = 0; attempt < members.length; attempt++) {
            URI uri = URI.create(members[member] + "/api/upstream/" + path);
            HttpRequest request = HttpRequest.newBuilder(uri).timeout(Duration.ofSeconds(8))
                .header("Authorization", "Bearer " + token).header("Content-Type", "application/json")
                .POST(HttpRequest.BodyPublishers.ofString(body)).build();
            try {
                status = http.send(request, HttpResponse.BodyHandlers.discarding()).statusCode();
                if (status >= 400 && status != 404) System.err.println("kenger: " + path + " returned " + status);
                if (status < 500) return status;
            } catch (java.io.IOException error) {
                status = 0;
            } catch (InterruptedException stop) {
                Thread.currentThread().interrupt();
                return 0;
            }
            member = (member + 1) % members.length;
        }
        return status;
    }

    /** Waits until no gateway sends requests, at most 5 seconds, and deregisters. Serve until it returns. */
    @Override public void close() {
        timer.shutdownNow();
        send("node/drain", "{" + address + ",\"wait\":\"5s\"}");
        send("node/deregister", "{" + address + "}");
    }
}
