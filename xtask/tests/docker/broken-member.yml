# Member 1 exits at its start.
services:
  member-1: { entrypoint: ["false"], restart: "no" }
