document.querySelector("h1").textContent = import.meta.env.VITE_VERSION;
document.querySelector("button").onclick = async () => {
  const { result } = await import("./order.js").catch((error) => ({ result: `failed: ${error.message}` }));
  document.querySelector("output").textContent = result;
};
