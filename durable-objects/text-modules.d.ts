// Importing a .sql or .txt file yields its contents as a string, which is one of wrangler's default
// module rules.
declare module '*.sql' {
  const text: string
  export default text
}

declare module '*.txt' {
  const text: string
  export default text
}
