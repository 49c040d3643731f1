// Tests that request bodies cannot exhaust the memory of `waypost serve`, even at a function that
// reads whatever it is sent, as the tutorial's login does.

import { readFileSync } from 'node:fs'
import { type ClientRequest, request } from 'node:http'
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest'
import { ExampleApp } from '../../../examples/example-app.ts'
import { openRoom } from '../../../support/clients/clients.ts'
import { needs } from '../../../support/requirements.ts'
import { ServedEdge } from '../../../support/servers/served-edge.ts'

const MIB = 2 ** 20
const ATTACKER = '203.0.113.1'
const USER = '198.51.100.1'
/** Each attack sends about twice as much as this. */
const GROWTH_MIB_MAX = 250

const app = new ExampleApp('edge')
let edge: ServedEdge

beforeAll(async () => {
  app.write(
    'worker.ts',
    `import { edge } from 'waypost/edge'
    export * from 'waypost/edge/objects'
    const waypost = edge()
    export default { fetch: async (request, ...rest) => request.url.endsWith('/api/upload')
      ? Response.json((await request.arrayBuffer()).byteLength)
      : waypost.fetch(request, ...rest) }`,
  )

  edge = await ServedEdge.start({ folder: app.folder, args: ['--proxy', '127.0.0.1'] })
})

afterAll(async () => {
  await edge[Symbol.asyncDispose]()
  app.remove()
})

function residentMib(): number {
  const children = readFileSync(`/proc/${edge.pid}/task/${edge.pid}/children`, 'utf8')
  return [edge.pid, ...children.trim().split(' ')]
    .map((pid) => /VmRSS:\s*(\d+)/.exec(readFileSync(`/proc/${pid}/status`, 'utf8'))?.[1])
    .reduce((sum, kibibytes) => sum + Number(kibibytes) / 1_024, 0)
}

class Upload {
  /** The status and text of the response, once there is one. */
  answer: string | undefined
  readonly #request: ClientRequest
  readonly #ended = Promise.withResolvers<void>()

  constructor(address: string, headers = {}) {
    this.#request = request(`${edge.origin}/api/upload`, {
      method: 'POST',
      headers: { 'X-Forwarded-For': address, ...headers },
    })

    this.#request.on('response', async (response) => {
      this.answer = `${response.statusCode} ${await response.toArray()}`
      this.#ended.resolve()
    })

    this.#request.on('error', (error) => {
      this.answer ??= error.message
      this.#ended.resolve()
    })

    this.#request.flushHeaders()
    onTestFinished(() => void this.#request.destroy())
  }

  /** Stops early if the server answers. */
  async send(bytes: number): Promise<void> {
    const chunk = Buffer.alloc(Math.min(bytes, MIB))

    for (let sent = 0; sent < bytes && this.answer === undefined; sent += chunk.length) {
      const written = new Promise((resolve) => this.#request.write(chunk, resolve))
      await Promise.race([written, this.#ended.promise])
    }
  }

  async finish(): Promise<string | undefined> {
    this.#request.end()
    await this.#ended.promise
    return this.answer
  }
}

it('refuses an endless body', needs('Linux'), async () => {
  const beforeMib = residentMib()
  const upload = new Upload(ATTACKER)
  await upload.send(500 * MIB)

  expect(residentMib() - beforeMib).toBeLessThan(GROWTH_MIB_MAX)
  await expect.poll(() => upload.answer).toMatch(/^413 .*32 MiB/)
})

it('refuses a body that is declared as too large before it is sent', async () => {
  const upload = new Upload(ATTACKER, { 'Content-Length': 32 * MIB + 1 })
  await expect.poll(() => upload.answer).toMatch(/^413 /)
})

it.for([
  { count: 25, bytes: 20 * MIB },
  { count: 1_000, bytes: MIB / 2 },
])(
  'bounds $count unfinished bodies, without harming a slow upload or a room',
  needs('Linux'),
  async ({ count, bytes }) => {
    const slow = new Upload(USER)
    await slow.send(4 * MIB)
    const beforeMib = residentMib()

    const attacks: Upload[] = []
    while (attacks.length < count) {
      const attack = new Upload(ATTACKER)
      attacks.push(attack)
      await attack.send(bytes)
    }

    await openRoom(edge.url, [{}, {}])
    expect(residentMib() - beforeMib).toBeLessThan(GROWTH_MIB_MAX)
    expect(attacks[0]?.answer).toMatch(/^503 /)

    // Together, this is as large as the largest page of a backup.
    await slow.send(20 * MIB)
    expect(await slow.finish()).toBe(`200 ${24 * MIB}`)
  },
)

it('accepts the largest body any number of times', async () => {
  for (let count = 0; count < 3; count++) {
    const upload = new Upload(USER)
    await upload.send(32 * MIB)
    expect(await upload.finish()).toBe(`200 ${32 * MIB}`)
  }
})
