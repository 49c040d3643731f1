// A local HTTP server that records its requests, standing in for webhooks and push services.

import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders } from 'node:http'
import type { AddressInfo } from 'node:net'
import { text } from 'node:stream/consumers'
import { setTimeout as sleep } from 'node:timers/promises'

export interface Received {
  readonly path: string
  readonly headers: IncomingHttpHeaders
  readonly body: string
  readonly atMs: number
}

export class Webhook {
  readonly received: Received[] = []
  status = 200
  /** How long each answer takes. */
  delayMs = 0
  readonly #server = createServer(async (request, response) => {
    const { url: path = '', headers } = request
    this.received.push({ path, headers, body: await text(request), atMs: performance.now() })
    await sleep(this.delayMs)
    response.writeHead(this.status).end()
  })

  static async start(): Promise<Webhook> {
    const webhook = new Webhook()
    await once(webhook.#server.listen(0, '127.0.0.1'), 'listening')
    return webhook
  }

  get url(): string {
    return `http://127.0.0.1:${(this.#server.address() as AddressInfo).port}`
  }

  /** The parsed bodies of the received requests, for tests that expect alerts. */
  get notices(): { alert: string; state: string; text: string }[] {
    return this.received.map(({ body }) => JSON.parse(body))
  }

  stop(): void {
    this.#server.close().closeAllConnections()
  }
}
