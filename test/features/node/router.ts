// A fake router that answers PCP or NAT-PMP on a loopback port. The long-running test in
// home-network.ts uses miniupnpd instead.

import { createSocket } from 'node:dgram'
import { once } from 'node:events'

export class TestRouter {
  /** The lifetime that each request asked for, in seconds, and the time at which it arrived. */
  readonly requests: { readonly seconds: number; readonly atMs: number }[] = []
  readonly #socket = createSocket('udp4')

  static async start(protocol: 'pcp' | 'nat-pmp', publicPort: number): Promise<TestRouter> {
    const router = new TestRouter()
    router.#socket.on('message', (request, { port, address }) => {
      router.#socket.send(router.#answer(request, protocol, publicPort), port, address)
    })
    await once(router.#socket.bind(0, '127.0.0.1').unref(), 'listening')

    return router
  }

  get gateway(): string {
    return `127.0.0.1:${this.#socket.address().port}`
  }

  [Symbol.dispose](): void {
    this.#socket.close()
  }

  #answer(request: Buffer, protocol: 'pcp' | 'nat-pmp', publicPort: number): Buffer {
    const isPcp = protocol === 'pcp'
    if (request[0] !== (isPcp ? 2 : 0)) {
      return Buffer.of(isPcp ? 2 : 0, 0x81, 0, 1, 0, 0, 0, 0)
    }

    const seconds = request.readUInt32BE(isPcp ? 4 : 8)
    this.requests.push({ seconds, atMs: Date.now() })

    const answer = isPcp
      ? Buffer.from(request).fill(0, 8, 24)
      : Buffer.concat([Buffer.alloc(4), request])
    answer[1] = 0x80 + (request[1] as number)
    answer.writeUInt16BE(publicPort, isPcp ? 42 : 10)

    return answer
  }
}
