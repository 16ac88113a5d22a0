// Responds with $NAME. It exits immediately on SIGTERM, so only a drain saves a slow POST.
const { NAME, FAULT } = process.env;
console.log(`starting ${NAME}`);
if (FAULT === "crash") process.exit(3);
process.on("SIGTERM", () => process.exit());

require("http").createServer((request, response) => {
  const fails = FAULT === "errors" ? request.url !== "/health" : request.url === FAULT;
  response.statusCode = fails ? 500 : 200;
  request.resume().on("end", () => setTimeout(() => response.end(NAME), request.method === "POST" ? 3000 : 0));
}).listen(8000, FAULT === "loopback" ? "127.0.0.1" : "0.0.0.0");
