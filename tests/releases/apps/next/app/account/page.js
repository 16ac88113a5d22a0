import { redirect } from "next/navigation";
import { Suspense } from "react";

// Only v2 streams a digest here, and it is no error.
async function Account() {
  if (process.env.VERSION === "v2") redirect("/");
  return <p>Guest</p>;
}

export default function Page() {
  return <Suspense fallback="Loading"><Account /></Suspense>;
}
