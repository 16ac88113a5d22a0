export const result = `ordered from ${import.meta.env.VITE_VERSION}`;
