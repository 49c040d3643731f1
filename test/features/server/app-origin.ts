// Serves an app with logins from one origin: its site, its login handler at `/api/USER`, and its
// edge below `/v1`. A test can hold back whatever the pages send to the last two.

import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse, request as send } from 'node:http'
import { type AddressInfo, connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { type Backend, createBackend } from '../../../client/features/server/index.ts'
import { BACKEND_SECRET, TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { ChatPage } from '../../support/pages/chat-page.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const SECRETS = { TOKEN_SECRET, BACKEND_SECRET, IDENTITY_SECRET: crypto.randomUUID() }

interface Held {
  /**
   * The method and the path. A socket's method is `SOCKET`, and each of its frames is a `FRAME`.
   */
  readonly name: string
  pass(): void
}

export class AppOrigin {
  readonly site: ChatPage
  readonly backend: Backend
  readonly #edge: LocalEdge
  readonly #loggedInAt = new Date()
  readonly #sockets = new Set<Socket>()
  readonly #server = createServer((request, response) => this.#onRequest(request, response))
  #held: Held[] | undefined

  private constructor(edge: LocalEdge, site: ChatPage) {
    this.#edge = edge
    this.site = site
    this.backend = createBackend(SECRETS, { edge: edge.url })
    this.#server.on('upgrade', (request, socket: Socket) => this.#onUpgrade(request, socket))
  }

  /** `source` is the app's script, which is built with Vite and the package. */
  static async start(source: string): Promise<AppOrigin> {
    const [edge, site] = await Promise.all([
      LocalEdge.start({ vars: SECRETS }),
      ChatPage.build(source),
    ])
    const origin = new AppOrigin(edge, site)
    await once(origin.#server.listen(0, '127.0.0.1'), 'listening')

    return origin
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}/`
  }

  /** The names of what is being held back. */
  get held(): string[] {
    return this.#held?.map(({ name }) => name) ?? []
  }

  /** Lets through what has been held back so far, and holds back all that follows. */
  step(): void {
    this.release()
    this.#held = []
  }

  release(): void {
    const held = this.#held ?? []
    this.#held = undefined

    for (const { pass } of held) {
      pass()
    }
  }

  #gate(name: string, pass: () => void): void {
    if (this.#held === undefined) {
      pass()
    } else {
      this.#held.push({ name: name.replace(/\?.*/, ''), pass })
    }
  }

  #onRequest(request: IncomingMessage, response: ServerResponse): void {
    const { url: path = '', method, headers } = request

    const forward = (port: number | string) => {
      const forwarded = send({ host: '127.0.0.1', port, path, method, headers }, (answer) =>
        answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers)),
      )
      request.pipe(forwarded.on('error', () => response.destroy()))
    }

    if (path.startsWith('/api/')) {
      this.#gate(`${method} ${path}`, () => void this.#logIn(request, response))
    } else if (path.startsWith('/v1/')) {
      this.#gate(`${method} ${path}`, () => forward(this.#edge.port))
    } else {
      forward(new URL(this.site.url).port)
    }
  }

  async #logIn(request: IncomingMessage, response: ServerResponse): Promise<void> {
    const url = new URL(request.url ?? '', this.url)
    const headers = { 'Content-Type': request.headers['content-type'] ?? '' }
    const login = new Request(url, { method: 'POST', headers, body: await text(request) })

    const userId = url.pathname.slice('/api/'.length)
    const access = { userId, loggedInAt: this.#loggedInAt, rooms: ['*'], knownUsers: () => true }
    const answer = await this.backend.authorize(login, access)

    response.writeHead(answer.status, Object.fromEntries(answer.headers)).end(await answer.text())
  }

  #onUpgrade({ url, headers }: IncomingMessage, page: Socket): void {
    const edge = connect({ host: '127.0.0.1', port: this.#edge.port })
    const lines = Object.entries(headers).map(([name, value]) => `${name}: ${value}\r\n`)

    this.#gate(`SOCKET ${url}`, () => edge.write(`GET ${url} HTTP/1.1\r\n${lines.join('')}\r\n`))
    page.on('data', (bytes) => this.#gate(`FRAME ${url}`, () => edge.write(bytes)))
    edge.pipe(page)

    // If either side ends, so does the other.
    this.#sockets.add(page)
    page.on('error', () => {}).on('close', () => edge.destroy())
    edge.on('error', () => page.destroy())
  }

  async close(): Promise<void> {
    for (const socket of this.#sockets) {
      socket.destroy()
    }

    this.#server.close().closeAllConnections()
    await Promise.all([this.site.close(), this.#edge.stop()])
  }
}
