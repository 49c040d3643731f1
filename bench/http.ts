// An HTTP client that reuses keep-alive connections, as browsers do.

import { Agent, type IncomingHttpHeaders, request } from 'node:http'

export interface Answer {
  readonly headers: IncomingHttpHeaders
  readonly body: Buffer
}

export class Http {
  // Clients of the same server could share an agent, but separate agents cost no more.
  readonly #agent = new Agent({ keepAlive: true })
  readonly #port: number

  constructor(port: number) {
    this.#port = port
  }

  /** Rejects if the status is not 2xx. */
  request(
    method: string,
    path: string,
    headers: Readonly<Record<string, string>>,
    body: Uint8Array = new Uint8Array(),
  ): Promise<Answer> {
    return new Promise((resolve, reject) => {
      const outgoing = request({
        agent: this.#agent,
        host: '127.0.0.1',
        port: this.#port,
        method,
        path,
        headers: { ...headers, 'Content-Length': String(body.length) },
      })
      outgoing.once('error', reject)
      outgoing.once('response', (response) => {
        const chunks: Buffer[] = []
        response.on('data', (chunk: Buffer) => chunks.push(chunk))
        response.once('error', reject)
        response.once('end', () => {
          const answer = { headers: response.headers, body: Buffer.concat(chunks) }
          const { statusCode: status = 0 } = response
          if (status >= 200 && status < 300) resolve(answer)
          else reject(new Error(`${method} ${path}: ${status} ${answer.body.toString()}`))
        })
      })
      outgoing.end(body)
    })
  }
}
