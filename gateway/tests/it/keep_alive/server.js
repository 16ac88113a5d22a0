// Usage: node server.js KEEP_ALIVE_MS [HALF_CLOSE_MS]
// Prints its address, then one line for each event. With HALF_CLOSE_MS, it calls socket.end() on idle connections
// earlier than its Keep-Alive header says, and goes on reading from them.
const http = require("node:http");

const [keepAliveMs, halfCloseMs] = process.argv.slice(2).map(Number);

const server = http.createServer((request, response) => {
  const socket = request.socket;
  clearTimeout(socket.idleTimer);
  if (request.url === "/half-close") socket.end();

  request.resume().on("end", () => {
    console.log(`executed ${request.url}`);
    response.end("ok");
    if (halfCloseMs) socket.idleTimer = setTimeout(() => socket.end(() => console.log("half-closed")), halfCloseMs);
  });
});

server.keepAliveTimeout = keepAliveMs;
server.on("connection", (socket) => {
  socket.on("end", () => socket.writableFinished || console.log("closed by the gateway"));
  socket.on("timeout", () => console.log("timed out"));
});
server.listen(0, "127.0.0.1", () => console.log(`127.0.0.1:${server.address().port}`));
