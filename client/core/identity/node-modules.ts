// The parts of Node's modules that we use for SQLite. The client is compiled without Node's types.

export interface Sqlite {
  readonly DatabaseSync: SqliteConnectionClass
}

export type SqliteConnectionClass = new (path: string) => SqliteConnection

export interface SqliteConnection {
  exec(sql: string): void
  prepare(sql: string): Statement
  close(): void
}

interface Statement {
  all(...values: unknown[]): readonly unknown[]
  run(...values: unknown[]): { readonly changes: number | bigint }
}

export interface Files {
  existsSync(path: string): boolean
  mkdirSync(path: string, options: { recursive: true; mode: number }): unknown
  openSync(path: string, flags: string, mode: number): number
  closeSync(file: number): void
  readdirSync(path: string): string[]
  statSync(path: string, options: { throwIfNoEntry: false }): FileStats | undefined
  utimesSync(path: string, accessedAt: Date, modifiedAt: Date): void
  rmSync(path: string, options: { force: true }): void
}

interface FileStats {
  readonly ino: number
  readonly mtimeMs: number
}

export interface Process {
  readonly versions?: { readonly node?: string }
  getBuiltinModule?(name: string): unknown
}

/** Returns SQLite's own code for an error that `node:sqlite` has thrown, or 0 for any other. */
export function sqliteErrorCode(problem: unknown): number {
  return (problem as { errcode?: number } | null)?.errcode ?? 0
}
