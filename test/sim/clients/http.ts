// Minimal versions of Headers, Request and Response, with only what the product uses in the
// simulation. Node's own classes are too slow, and reject the status code of a WebSocket upgrade.

type Fields = Readonly<Record<string, string>>

export class FakeHeaders {
  readonly #values = new Map<string, string>()

  constructor(fields: Fields = {}) {
    for (const [name, value] of Object.entries(fields)) this.set(name, value)
  }

  get(name: string): string | null {
    return this.#values.get(name.toLowerCase()) ?? null
  }

  set(name: string, value: string): void {
    this.#values.set(name.toLowerCase(), value)
  }
}

export class FakeRequest {
  readonly url: string
  readonly headers: FakeHeaders

  constructor(url: string, { headers }: { readonly headers?: Fields } = {}) {
    this.url = url
    this.headers = new FakeHeaders(headers)
  }
}

export class FakeResponse {
  readonly status: number
  readonly headers: FakeHeaders
  readonly webSocket: unknown
  readonly #body: string

  constructor(
    body: string | null,
    init: { readonly status?: number; readonly headers?: Fields; readonly webSocket?: unknown },
  ) {
    this.#body = body ?? ''
    this.status = init.status ?? 200
    this.headers = new FakeHeaders(init.headers)
    this.webSocket = init.webSocket
  }

  get ok(): boolean {
    return this.status >= 200 && this.status < 300
  }

  async text(): Promise<string> {
    return this.#body
  }

  async json(): Promise<unknown> {
    return JSON.parse(this.#body)
  }
}
