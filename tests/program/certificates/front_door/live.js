// Usage: node live.js HOST PORT
// A page, and an endless event stream.
const http = require("node:http");

const server = http.createServer((request, response) => {
  if (request.url !== "/events") {
    response.setHeader("content-type", "text/html");
    return response.end("<title>live</title>");
  }

  response.setHeader("content-type", "text/event-stream; charset=utf-8");
  const ticks = setInterval(() => response.write("data: tick\n\n"), 50);
  response.on("close", () => clearInterval(ticks));
});

server.listen(Number(process.argv[3]), process.argv[2]);
