"use server";

export async function order() {
  if (process.env.DEFECT === "action") throw new Error("no such column");
  return `ordered from ${process.env.VERSION}`;
}
