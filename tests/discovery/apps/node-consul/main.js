// A provider with a TTL check, and a caller with the package's watch.
const http = require("node:http");
const Consul = require("consul");

const { ROLE, HOST, PORT, VERSION, SERVICE, CONSUL_HTTP_ADDR, CONSUL_HTTP_TOKEN } = process.env;
const [host, port] = CONSUL_HTTP_ADDR.split(":");
const consul = new Consul({ host, port, defaults: { token: CONSUL_HTTP_TOKEN } });

async function provide() {
  const id = `${HOST}:${PORT}`;
  http.createServer((_, response) => response.end(HOST)).listen(PORT, HOST);
  process.on("SIGTERM", () => consul.agent.service.deregister(id).finally(() => process.exit()));

  const meta = { version: VERSION };
  const check = { ttl: "15s" };
  await consul.agent.service.register({ id, name: SERVICE, address: HOST, port: Number(PORT), meta, check });
  setInterval(() => consul.agent.check.pass(`service:${id}`).catch(console.error), 3000);
}

function call() {
  let providers = [];
  let calls = 0;
  const watch = consul.watch({ method: consul.health.service, options: { service: SERVICE, passing: true } });
  watch.on("change", (entries) => (providers = entries));
  watch.on("error", console.error);

  const server = http.createServer(async (_, response) => {
    try {
      const { Address, Port } = providers[calls++ % providers.length].Service;
      response.end(await (await fetch(`http://${Address}:${Port}/`)).text());
    } catch (error) {
      response.writeHead(502).end(String(error));
    }
  });
  server.listen(PORT, HOST);
}

if (ROLE === "provider") provide();
else call();
