"use client";

import { useEffect, useState } from "react";
import { order } from "./actions";

export default function Home() {
  const [version, setVersion] = useState("");
  const [result, setResult] = useState("");
  useEffect(() => setVersion(process.env.VERSION), []);

  return (
    <form action={() => order().then(setResult, (error) => setResult(`failed: ${error.message}`))}>
      <h1>{version}</h1>
      <button>Order</button>
      <output>{result}</output>
    </form>
  );
}
