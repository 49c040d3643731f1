// Tests how a client obtains its pass and how long it uses it, against both a real edge and
// misbehaving servers.

import { createServer, type IncomingMessage, type Server } from 'node:http'
import { afterAll, afterEach, beforeAll, describe, expect, it, vi } from 'vitest'
import { nowMs } from '../../../client/core/base/clock.ts'
import { Failures } from '../../../client/core/base/status-report.ts'
import { Edge } from '../../../client/core/edge/edge.ts'
import { obtainPass } from '../../../client/core/edge/pass-request.ts'
import { newIdentity } from '../../../client/core/identity/identity.ts'
import { memoryStorage } from '../../../client/core/identity/memory-storage.ts'
import { openSuite } from '../../../client/core/identity/open-suite.ts'
import { PassStore } from '../../../client/core/identity/pass-store.ts'
import { makeChallenge, readChallenge } from '../../../protocol/core/admission/challenge.ts'
import { edgeKeys } from '../../../protocol/core/admission/keys.ts'
import {
  PASS_LIFETIME_MS,
  PASS_RENEWAL_MS,
  SCOPE,
} from '../../../protocol/core/admission/limits.ts'
import { mintPass } from '../../../protocol/core/admission/pass.ts'
import { EPHEMERAL_PASS_REQUEST_BYTES } from '../../../protocol/core/admission/pass-issuer.ts'
import { fromBase64url, toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { readPass } from '../../support/clients/passes.ts'
import { LocalEdge } from '../../support/servers/local-edge.ts'

const suite = await openSuite()
const { hash, random } = suite
const { identity } = await newIdentity(suite)
const keys = await edgeKeys(hash, random(32))

const edgeAt = (url: string, storage = memoryStorage()) =>
  new Edge(new URL(url), {
    network: 'demo',
    identity,
    suite,
    storage,
    failures: new Failures(),
    passes: new PassStore(storage),
  })

const passOf = (subject: Uint8Array, expiresAtMs = Date.now() + PASS_LIFETIME_MS) =>
  mintPass(hash, keys, 'demo', { subject, expiresAtMs })

const challengeIn = (request: string) =>
  readChallenge((fromBase64url(request) as Uint8Array).slice(0, 32))

/** A fake edge that counts requests and returns the responses that a test configures. */
class FalseEdge {
  asked = { challenges: 0, passes: 0 }
  bits = 2
  refusals: { status: number; code: string }[] = []
  subject = identity.bytes
  url = ''
  #server: Server | undefined

  async start(): Promise<this> {
    const server = createServer(async (request, response) => {
      const { status, body } = await this.#answer(request)
      response.writeHead(status, { 'Content-Type': 'application/json' }).end(JSON.stringify(body))
    })
    this.#server = server
    await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
    const address = server.address()
    if (typeof address === 'object' && address !== null) {
      this.url = `http://127.0.0.1:${address.port}/`
    }

    return this
  }

  stop = () => this.#server?.close()

  async challenge(): Promise<string> {
    const terms = { scope: SCOPE.pass, resource: new Uint8Array(32) }
    const bytes = await makeChallenge(
      hash,
      keys,
      terms,
      Math.min(22, this.bits),
      Date.now(),
      random,
    )

    bytes[5] = this.bits
    return toBase64url(bytes)
  }

  async #answer(request: IncomingMessage): Promise<{ status: number; body: unknown }> {
    if (request.url?.startsWith('/v1/bootstrap')) {
      this.asked.challenges++
      return { status: 200, body: { challenge: await this.challenge() } }
    }

    this.asked.passes++

    for await (const _ of request) {
    }

    const refusal = this.refusals.shift()
    if (refusal === undefined) {
      return { status: 200, body: { pass: await passOf(this.subject) } }
    }

    const { status, code } = refusal
    return { status, body: { error: { code, message: `because ${code}` } } }
  }
}

const servers: FalseEdge[] = []
async function falseEdge(): Promise<FalseEdge> {
  const server = await new FalseEdge().start()
  servers.push(server)
  return server
}

afterEach(() => {
  vi.useRealTimers()
  for (const server of servers.splice(0)) {
    server.stop()
  }
})

describe('a client of a real edge', () => {
  let real: LocalEdge
  beforeAll(async () => {
    real = await LocalEdge.start({ vars: { FREE_PASSES_PER_HOUR: 0, PROOF_OF_WORK_BITS: 8 } })
  })
  afterAll(() => real?.stop())

  it('shares one proof of work and one pass between simultaneous requests', async () => {
    const edge = edgeAt(`${real.url}/`)
    const [one, two] = await Promise.all([obtainPass(edge), obtainPass(edge)])
    expect(two).toBe(one)
    expect(await obtainPass(edge)).toBe(one)
    expect(readPass(one)).toMatchObject({ subject: identity.bytes })
  })
})

describe('the pass of a first-time visitor', () => {
  it('is initially a signed pass request, which the client creates without contacting the edge', async () => {
    const edge = edgeAt('http://127.0.0.1:9')
    vi.useFakeTimers({ toFake: ['Date'] })
    const request = await edge.passForRoom('lobby')
    expect(fromBase64url(request)).toHaveLength(EPHEMERAL_PASS_REQUEST_BYTES)
    expect(challengeIn(request)?.timeMs).toBe(Math.floor(Date.now() / 1_000) * 1_000)
    expect(await edge.passForRoom('lobby')).not.toBe(request)
  })

  it('is requested with the challenge from the edge’s refusal, and that challenge is used only once', async () => {
    const edge = edgeAt('http://127.0.0.1:9')
    const server = new FalseEdge()
    const challenge = await server.challenge()
    edge.dropPass(await edge.passForRoom('lobby'), challenge)
    expect(toBase64url(challengeIn(await edge.passForRoom('lobby'))?.bytes ?? random(1))).toBe(
      challenge,
    )
    expect(challengeIn(await edge.passForRoom('lobby'))?.scope).toBe(SCOPE.client)
  })

  it('is replaced by the pass that the room issues', async () => {
    const edge = edgeAt('http://127.0.0.1:9')
    const pass = await passOf(identity.bytes)
    edge.setPass(pass)
    expect(await edge.passForRoom('lobby')).toBe(pass)
  })
})

describe('a pass', () => {
  it('is used for 55 minutes by the client’s clock, even if the clock of the edge differs', async () => {
    const edge = edgeAt('http://127.0.0.1:9')
    vi.useFakeTimers({ toFake: ['Date', 'performance'] })
    const startMs = Date.now()
    const pass = await passOf(identity.bytes, startMs - 3 * PASS_LIFETIME_MS)
    edge.setPass(pass)
    expect(edge.renewAtMs - nowMs()).toBeGreaterThanOrEqual(PASS_LIFETIME_MS - PASS_RENEWAL_MS)
    expect(edge.renewAtMs - nowMs()).toBeLessThan(PASS_LIFETIME_MS - PASS_RENEWAL_MS / 2 + 1)
    vi.setSystemTime(startMs + PASS_LIFETIME_MS - 305_000)
    expect(await edge.passForRoom('lobby')).toBe(pass)
    vi.setSystemTime(startMs + PASS_LIFETIME_MS - 295_000)
    expect(await edge.passForRoom('lobby')).not.toBe(pass)
  })

  it('is stored for the next client with the same identity, until the edge refuses it', async () => {
    const storage = memoryStorage()
    const pass = await passOf(identity.bytes)
    edgeAt('http://127.0.0.1:9', storage).setPass(pass)
    const next = edgeAt('http://127.0.0.1:9', storage)
    expect(await next.passForRoom('lobby')).toBe(pass)
    next.dropPass('another')
    expect(await next.passForRoom('lobby')).toBe(pass)
    next.dropPass(pass)
    expect(await next.passForRoom('lobby')).not.toBe(pass)
    expect(await edgeAt('http://127.0.0.1:9', storage).passForRoom('lobby')).not.toBe(pass)
  })
})

describe('a pass request over HTTP', () => {
  it('takes one round trip, or three if the edge requires proof of work', async () => {
    const server = await falseEdge()
    await obtainPass(edgeAt(server.url))
    expect(server.asked).toEqual({ challenges: 0, passes: 1 })
    server.refusals = [{ status: 410, code: 'expired' }]
    await obtainPass(edgeAt(server.url))
    expect(server.asked).toEqual({ challenges: 1, passes: 3 })
  })

  it('fails with a temporary error if the edge keeps refusing the challenges that it issued', async () => {
    const server = await falseEdge()
    server.refusals = ['expired', 'spent', 'forged'].map((code) => ({ status: 409, code }))
    await expect(obtainPass(edgeAt(server.url))).rejects.toMatchObject({ code: 'edge-unreachable' })
    expect(server.asked).toEqual({ challenges: 2, passes: 3 })
  })

  it.each([
    [403, 'wrong-signature', 'not-allowed'],
    [403, 'blacklisted', 'not-allowed'],
    [429, 'rate-limited', 'rate-limited'],
    [500, 'misconfigured', 'edge-unreachable'],
  ])(
    'that gets the response %i %s rejects with %s, and can be retried',
    async (status, code, told) => {
      const server = await falseEdge()
      server.refusals = [{ status, code }]
      const edge = edgeAt(server.url)
      await expect(obtainPass(edge)).rejects.toMatchObject({ code: told })
      expect(await obtainPass(edge)).toHaveLength(84)
    },
  )

  it('rejects if the edge demands more proof of work than allowed', async () => {
    const server = await falseEdge()
    server.bits = 23
    server.refusals = [{ status: 410, code: 'expired' }]
    await expect(obtainPass(edgeAt(server.url))).rejects.toMatchObject({ code: 'not-allowed' })
  })

  it('rejects if the edge does not respond, or if the signal is aborted', async () => {
    const server = await falseEdge()
    server.stop()
    const edge = edgeAt(server.url)
    await expect(obtainPass(edge)).rejects.toMatchObject({ code: 'edge-unreachable' })
    const signal = AbortSignal.abort()
    await expect(obtainPass(edge, signal)).rejects.toBe(signal.reason)
  })
})
