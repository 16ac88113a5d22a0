// Runs in the shop's page. Orders, reads the cart and chats until `visitor.stop` is set, and records every failure.
(() => {
  const visitor = (window.visitor = { rounds: 0, echoes: 0, failures: [], stop: false });
  const expect = async (path, options, expected) => {
    // The test reads the cause of a first failure from the browser's log.
    const send = () => fetch(path, { cache: "no-store", ...options });
    const response = await send().catch(send);
    const text = await response.text();
    if (text !== expected) throw new Error(`${path}: ${response.status} ${text.slice(0, 200)}`);
  };

  const chat = new WebSocket(`wss://${location.host}/api/echo`);
  chat.onopen = () => chat.send("hello");
  chat.onmessage = () => setTimeout(() => chat.send(`${visitor.echoes++}`), 20);
  chat.onclose = () => visitor.failures.push("the WebSocket was closed");

  const headers = { "x-csrftoken": document.querySelector("meta[name=csrf]").content };
  (async () => {
    for (; !visitor.stop; visitor.rounds++) {
      const body = `order ${visitor.rounds}`;
      const calls = [expect("/order", { method: "POST", headers, body }, body), expect("/api/cart", {}, '{"items":2}')];
      await Promise.all(calls).catch((error) => visitor.failures.push(`${error}`));
      await new Promise((resume) => setTimeout(resume, 10));
    }
  })();
})();
