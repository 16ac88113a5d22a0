const http = require("node:http");
const { NacosNamingClient } = require("nacos");

const { ROLE, HOST, PORT, VERSION, SERVICE, SERVERS, TOKEN } = process.env;
const client = new NacosNamingClient({ logger: console, serverList: SERVERS, username: "kenger", password: TOKEN });
let calls = 0;

async function call() {
  const instances = await client.selectInstances(SERVICE);
  const { ip, port } = instances[calls++ % instances.length];
  return (await fetch(`http://${ip}:${port}/`)).text();
}

const server = http.createServer(async (request, response) => {
  try {
    response.end(request.url === "/call" ? await call() : HOST);
  } catch (error) {
    response.writeHead(502).end(String(error));
  }
});

server.listen(PORT, HOST, async () => {
  await client.ready();
  if (ROLE === "provider") {
    const instance = { ip: HOST, port: PORT, metadata: { version: VERSION } };
    process.on("SIGTERM", () => client.deregisterInstance(SERVICE, instance).finally(() => process.exit()));
    await client.registerInstance(SERVICE, instance);
  }
});
