// Passes the output of child processes to this process's console. vitest can then attribute it to a
// test and show it only if that test fails, which it cannot do for inherited streams.

import type { Readable } from 'node:stream'

export function logText(text: string): void {
  console.log(text.trimEnd())
}

export function logStreams(...streams: readonly (Readable | null)[]): void {
  for (const stream of streams) {
    stream?.setEncoding('utf8').on('data', logText)
  }
}
