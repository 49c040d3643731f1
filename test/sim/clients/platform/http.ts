// Minimal versions of Headers, Request and Response, with only what the product uses in the
// simulation. Node's own classes are too slow, and reject the status code of a WebSocket upgrade.

import { utf8 } from '../../../../protocol/core/base/formats/bytes.ts'

type Fields = Readonly<Record<string, string>> | Iterable<readonly [string, string]>
type Content = string | Uint8Array | ArrayBuffer | BodyStream | null | undefined

export class FakeHeaders {
  readonly #values = new Map<string, string>()

  constructor(fields: Fields = {}) {
    const entries = Symbol.iterator in fields ? fields : Object.entries(fields)
    for (const [name, value] of entries) {
      this.set(name, value)
    }
  }

  get(name: string): string | null {
    return this.#values.get(name.toLowerCase()) ?? null
  }

  has(name: string): boolean {
    return this.#values.has(name.toLowerCase())
  }

  set(name: string, value: string): void {
    this.#values.set(name.toLowerCase(), `${value}`)
  }

  append(name: string, value: string): void {
    this.set(name, this.has(name) ? `${this.get(name)}, ${value}` : value)
  }

  delete(name: string): void {
    this.#values.delete(name.toLowerCase())
  }

  entries() {
    return this.#values.entries()
  }

  [Symbol.iterator]() {
    return this.entries()
  }
}

/** A stream with a single chunk. Unlike a real body, it can be read more than once. */
class BodyStream {
  readonly bytes: Uint8Array

  constructor(bytes: Uint8Array) {
    this.bytes = bytes
  }

  getReader() {
    const chunks = [this.bytes].values()
    const read = async () => chunks.next()
    return { read, readAtLeast: read, cancel: this.cancel, releaseLock() {} }
  }

  async cancel(): Promise<void> {}
}

class HttpMessage {
  readonly headers: FakeHeaders
  readonly body: BodyStream | null

  constructor(content: Content, headers: Fields | undefined) {
    this.headers = new FakeHeaders(headers)

    if (content === undefined || content === null || content instanceof BodyStream) {
      this.body = content ?? null
    } else {
      this.body = new BodyStream(
        typeof content === 'string' ? utf8(content) : new Uint8Array(content),
      )
    }
  }

  get bodyBytes(): number {
    return this.body?.bytes.length ?? 0
  }

  async arrayBuffer(): Promise<ArrayBuffer> {
    return new Uint8Array(this.body?.bytes ?? []).buffer
  }

  async text(): Promise<string> {
    return new TextDecoder().decode(this.body?.bytes)
  }

  async json(): Promise<unknown> {
    return JSON.parse(await this.text())
  }
}

export interface RequestOptions {
  readonly method?: string
  readonly headers?: Fields
  readonly body?: Content
}

export class FakeRequest extends HttpMessage {
  readonly url: string
  readonly method: string

  constructor(url: string | URL, { method = 'GET', headers, body }: RequestOptions = {}) {
    super(body, headers)
    this.url = `${url}`
    this.method = method
  }
}

interface ResponseOptions {
  readonly status?: number
  readonly headers?: Fields
  readonly webSocket?: unknown
}

export class FakeResponse extends HttpMessage {
  readonly status: number
  readonly webSocket: unknown

  constructor(body: Content, { status = 200, headers, webSocket }: ResponseOptions = {}) {
    super(body, headers)
    this.status = status
    this.webSocket = webSocket
  }

  static json(value: unknown, options?: ResponseOptions): FakeResponse {
    return new FakeResponse(JSON.stringify(value), options)
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300
  }

  clone(): FakeResponse {
    return new FakeResponse(this.body, this)
  }
}
