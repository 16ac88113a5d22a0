import { setTimeout } from "node:timers/promises";
import { Suspense } from "react";

async function Stock() {
  await setTimeout(20);
  if (process.env.DEFECT === "component") throw new Error("no such table");
  return <p>7 in stock</p>;
}

export default function Page() {
  return <Suspense fallback="Loading"><Stock /></Suspense>;
}
