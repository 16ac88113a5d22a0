// Keeps notes in Redis, or as json-server does: it reads its file once, and rewrites it for each note.
// `notes.js migrate` appends $NAME to the schema. With $LATE, the server listens only once /go or /data/go exists.
const fs = require("fs");
const { execFileSync } = require("child_process");
const { NAME, FAULT, REDIS, NEEDS_SCHEMA, LATE, START_SECONDS = 0 } = process.env;

const redis = (...words) => execFileSync("redis-cli", ["-h", REDIS, ...words]).toString();
const cache = {};
function read(key) {
  if (REDIS) return redis("get", key);
  return (cache[key] ??= fs.existsSync(`/data/${key}`) ? fs.readFileSync(`/data/${key}`, "utf8") : "");
}
function append(key, word) {
  if (REDIS) return redis("append", key, `${word} `);
  fs.writeFileSync(`/data/${key}`, (cache[key] = `${read(key)}${word} `));
}

function respond({ method, url, headers }) {
  // As Django does with ALLOWED_HOSTS.
  if (url === "/cart" && !headers.host.endsWith(".test")) return [400, "unknown host"];
  if (url === "/") return [200, NAME];
  if (url === FAULT || (NEEDS_SCHEMA && !read("schema").includes(NAME))) return [500, "broken"];
  if (method === "POST") append("notes", url.slice(1));
  return [200, method === "POST" ? "" : read(url.slice(1))];
}

process.on("SIGTERM", () => process.exit());
console.log(`${process.argv[2] ?? "serve"} ${NAME}`);
if (process.argv[2] === "migrate") {
  if (FAULT === "migration") process.exit(4);
  if (FAULT === "slow migration") execFileSync("sh", ["-c", "until [ -e /finish ]; do sleep 1; done"]);
  append("schema", NAME);
} else {
  if (FAULT === "crash") process.exit(3);
  read("notes");
  const server = require("http").createServer((request, response) => {
    if (request.url === "/events") return response.writeHead(200, { "Content-Type": "text/event-stream" }).write(":\n\n");
    if (request.url === "/slow") {
      const timer = setInterval(() => fs.existsSync("/tmp/finish") && (clearInterval(timer), response.end(NAME)), 100);
      return;
    }
    const [status, body] = respond(request);
    request.resume().on("end", () => response.writeHead(status).end(body));
  });
  server.on("upgrade", (_, socket) => {
    socket.on("error", () => {}).write("HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\n");
  });
  if (LATE) console.log("waiting");
  const listen = () => (LATE && !["/go", "/data/go"].some(fs.existsSync) ? setTimeout(listen, 200) : server.listen(8000));
  setTimeout(listen, START_SECONDS * 1000);
}
