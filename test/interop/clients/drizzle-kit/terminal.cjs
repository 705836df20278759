// drizzle-kit asks whether a column was renamed, and accepts the answer only from a terminal.
Object.assign(process.stdin, { isTTY: true, setRawMode: () => {} });
Object.assign(process.stdout, { isTTY: true, columns: 120 });
