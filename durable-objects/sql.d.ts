// Importing a .sql file yields its contents as a string, which is one of wrangler's default module
// rules.
declare module '*.sql' {
  const text: string
  export default text
}
