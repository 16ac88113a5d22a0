// Responds with the kind of handler that Express has chosen, or else one of the usual ways to parse the URL.
const { posix } = require("node:path");
const express = require("express");

const RESTRICTED = ["/admin/users", "/metrics", "/api/keys"];
const READINGS = [
  (request) => new URL(request.url, "http://localhost").pathname,
  (request) => new URL(`http://${request.get("x-forwarded-host") ?? "localhost"}${request.url}`).pathname,
  (request) => new URL(decodeURIComponent(request.url), "http://localhost").pathname,
  (request) => posix.normalize(decodeURIComponent(request.path)),
];

function isRestricted(request) {
  return READINGS.some((read) => {
    try {
      return RESTRICTED.includes(read(request));
    } catch {
      return false;
    }
  });
}

express()
  .get(RESTRICTED, (_, response) => response.send("restricted"))
  .use((request, response) => response.send(isRestricted(request) ? "restricted" : "open"))
  .listen(process.env.PORT, process.env.HOST);
