// Serves a contestant's pages and its server from one origin, with TLS and HTTP/2. As at
// Cloudflare, each WebSocket needs a connection of its own.

import { execFileSync } from 'node:child_process'
import { createHash, X509Certificate } from 'node:crypto'
import { type IncomingMessage, request as send } from 'node:http'
import { createSecureServer, type Http2ServerRequest, type Http2ServerResponse } from 'node:http2'
import { connect, type Server, type Socket } from 'node:net'
import { pipeline } from 'node:stream'
import { SERVER } from '../test/nat/lab.ts'
import { cached } from './benchmark.ts'
import { servePage } from './site.ts'

const PROXY_HEADERS = { 'x-forwarded-proto': 'https' }
/** HTTP/2 forbids these headers of HTTP/1.1. */
const CONNECTION_HEADERS = ['connection', 'keep-alive', 'transfer-encoding']
/**
 * Node's default window of 64 KiB would limit an upload to that much for each round trip. This one
 * is large enough that only TCP sets the pace.
 */
const HTTP2_WINDOW_BYTES = 16 * 1024 * 1024

/** A private key and its self-signed certificate, in one PEM text. */
const credentials = cached(async () => {
  const key = '-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout -'
  const names = `-subj /CN=benchmark -addext subjectAltName=IP:${SERVER},IP:127.0.0.1`
  const args = `req -x509 ${key} ${names}`.split(' ')

  return execFileSync('openssl', args, { encoding: 'utf8', stdio: 'pipe' })
})

/** Makes Chromium trust our certificate. If it only ignored the error, it would cache nothing. */
export async function trustFlag(): Promise<string> {
  const { publicKey } = new X509Certificate(await credentials())
  const encoded = publicKey.export({ type: 'spki', format: 'der' })
  const hash = createHash('sha256').update(encoded).digest('base64')

  return `--ignore-certificate-errors-spki-list=${hash}`
}

/**
 * Creates a server that passes every request that is not for a page on to `port`. Those below
 * `/api/` go to `apiPort`.
 */
export async function createFront(
  stack: AsyncDisposableStack,
  port: number,
  apiPort = port,
): Promise<Server> {
  const pem = await credentials()
  const front = createSecureServer({
    key: pem,
    cert: pem,
    allowHTTP1: true,
    noDelay: true,
    settings: { initialWindowSize: HTTP2_WINDOW_BYTES },
  })

  // That setting is the window of each request. The connection as a whole has another one.
  front.on('session', (session) => session.setLocalWindowSize(HTTP2_WINDOW_BYTES))

  front.on('request', (request, response) => {
    if (!servePage(request.url, response)) {
      forwardRequest(request, response, request.url.startsWith('/api/') ? apiPort : port)
    }
  })

  front.on('upgrade', (request: IncomingMessage, socket: Socket) => {
    forwardWebSocket(request, socket, port)
  })

  stack.defer(() => {
    front.close()
  })
  return front
}

function forwardRequest(request: Http2ServerRequest, response: Http2ServerResponse, port: number) {
  const ordinary = Object.entries(request.headers).filter(([name]) => !name.startsWith(':'))
  const headers = { host: request.authority, ...Object.fromEntries(ordinary), ...PROXY_HEADERS }
  const { url: path, method } = request

  const forwarded = send({ host: '127.0.0.1', port, path, method, headers }, (answer) => {
    if (response.stream.destroyed) {
      answer.destroy() // The page has closed.
      return
    }

    for (const name of CONNECTION_HEADERS) {
      delete answer.headers[name]
    }

    answer.pipe(response.writeHead(answer.statusCode ?? 502, answer.headers))
  })

  forwarded.on('error', (error) => response.destroy(error))
  request.pipe(forwarded)
}

function forwardWebSocket({ url, headers }: IncomingMessage, browser: Socket, port: number) {
  const server = connect({ host: '127.0.0.1', port, noDelay: true })
  const lines = Object.entries({ ...headers, ...PROXY_HEADERS }).map(
    ([name, value]) => `${name}: ${value}\r\n`,
  )
  server.write(`GET ${url} HTTP/1.1\r\n${lines.join('')}\r\n`)

  // If either side fails, both are closed, which is all that a proxy can do about it.
  browser.setNoDelay(true)
  pipeline(browser, server, browser, () => {})
}
