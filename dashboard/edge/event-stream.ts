// Reads the edge's server-sent events with fetch. EventSource cannot send a token in a header,
// and does not report keep-alive comments.

import { ANSWER_MS_MAX, type Failure, failureOf, headersOf } from './request.ts'

export interface StreamListener {
  /** Called for all received data, including keep-alive comments. */
  heard(): void
  event(name: string, data: unknown): void
}

/** Reads until the stream ends. Resolves to a failure only if the stream did not open. */
export async function readEvents(
  path: string,
  listener: StreamListener,
  signal: AbortSignal,
): Promise<Failure | undefined> {
  const begun = new AbortController()
  const late = setTimeout(() => begun.abort(), ANSWER_MS_MAX)
  try {
    const response = await fetch(path, {
      cache: 'no-store',
      headers: { ...headersOf(false), Accept: 'text/event-stream' },
      signal: AbortSignal.any([signal, begun.signal]),
    })
    clearTimeout(late)
    if (!response.ok || response.body === null)
      return failureOf(response.status, await response.json().catch(() => undefined))
    const parser = new EventParser((name, data) => listener.event(name, data))
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader()
    for (;;) {
      const { done, value } = await reader.read()
      if (done) return undefined
      listener.heard()
      parser.take(value)
    }
  } catch {
    return undefined // A broken or aborted stream counts as ended.
  } finally {
    clearTimeout(late)
  }
}

/** The longest event. A longer one is an error of the sender, and would fill our memory. */
const PENDING_CHARS_MAX = 1 << 20

/** Parses the HTML standard's event stream format from chunks of any size. */
export class EventParser {
  readonly #event: (name: string, data: unknown) => void
  #pending = ''
  #name = ''
  #data: string[] = []

  constructor(event: (name: string, data: unknown) => void) {
    this.#event = event
  }

  take(text: string): void {
    this.#pending += text
    const lines = this.#pending.split(/\r\n|\n|\r(?!$)/)
    this.#pending = lines.pop() ?? ''
    for (const line of lines) this.#line(line)
    if (this.#pending.length > PENDING_CHARS_MAX) throw new Error('an event without an end')
  }

  #line(line: string): void {
    if (line === '') return this.#dispatch()
    const [, field, value = ''] = /^([^:]*)(?:: ?(.*))?$/s.exec(line) ?? []
    if (field === 'event') this.#name = value
    if (field === 'data') this.#data.push(value)
  }

  #dispatch(): void {
    const [name, text] = [this.#name, this.#data.join('\n')]
    this.#name = ''
    this.#data = []
    if (text === '') return
    try {
      this.#event(name || 'message', JSON.parse(text))
    } catch {
      // Events that are not JSON are ignored.
    }
  }
}
