// Reports errors that no caller will see, such as those of an object's background work.

/** Writes a warning to the platform's log. `problem` says what could not be done. */
export function logFailure(problem: string, error: unknown): void {
  // biome-ignore lint/suspicious/noConsole: this is the platform's log
  console.warn(`${problem}: ${error}`)
}
