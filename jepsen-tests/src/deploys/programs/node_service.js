// A Node service without any code for Kenger. Appends the id of each request to the file REQUEST_LOG.

const fs = require("node:fs");
const http = require("node:http");
const path = require("node:path");

const { REQUEST_LOG, KENGER_REGISTRY_HOST, KENGER_REGISTRY_PORT } = process.env;
// Keeps requests in flight when the service is stopped.
const WORK_MS = 20;

const server = http.createServer((request, response) => {
  if (request.url === "/api/status") return response.end("ok");
  fs.appendFileSync(REQUEST_LOG, `${request.headers["x-test-id"]}\n`);
  setTimeout(() => request.pipe(response), WORK_MS);
});
server.listen(KENGER_REGISTRY_PORT, KENGER_REGISTRY_HOST);
process.once("SIGTERM", () => server.close());

// A failed test kills `kenger run` and removes its directory.
setInterval(() => fs.existsSync(path.dirname(REQUEST_LOG)) || process.exit(1), 500).unref();
