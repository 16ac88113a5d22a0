// The version is compiled in, so that the scripts of two builds have different names.
export default { env: { VERSION: process.env.VERSION }, experimental: { cpus: 1 } };
