// The format of a tunnel: each event of the socket is one line of JSON, in both directions.

import { fromBase64url, toBase64url } from '../../base/encoding.ts'

export type TunnelEvent =
  /** The first event of the edge. The client shows the key with each request. */
  | { readonly key: string }
  | { readonly message: string | Uint8Array }
  | { readonly code: number; readonly reason: string }

export function encodeEvent(event: TunnelEvent): string {
  const isBinary = 'message' in event && typeof event.message !== 'string'
  return `${JSON.stringify(isBinary ? { bytes: toBase64url(event.message as Uint8Array) } : event)}\n`
}

/** Returns undefined if the line is malformed. */
export function decodeEvent(line: string): TunnelEvent | undefined {
  const { key, message, bytes, code, reason } = fieldsOf(line)
  if (typeof key === 'string') return { key }
  if (typeof message === 'string') return { message }
  if (typeof code === 'number' && typeof reason === 'string') return { code, reason }
  const decoded = typeof bytes === 'string' ? fromBase64url(bytes) : undefined
  return decoded && { message: decoded }
}

function fieldsOf(line: string): Readonly<Record<string, unknown>> {
  try {
    return JSON.parse(line) ?? {}
  } catch {
    return {}
  }
}

/** Splits text into lines. The text may arrive in any pieces. */
export class LineSplitter {
  #rest = ''

  /** Characters of the line that is not complete yet. */
  get held(): number {
    return this.#rest.length
  }

  push(text: string): readonly string[] {
    const lines = text.split('\n')
    lines[0] = this.#rest + lines[0]
    this.#rest = lines.pop() ?? ''
    return lines
  }

  clear(): void {
    this.#rest = ''
  }
}
