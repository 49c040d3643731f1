// Breaks what a visit needs besides rooms, mail, documents and the DHT, and checks that the operator
// is told the cause, and later the repair. outages.client.test.ts covers those four.

import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { exportJWK, generateKeyPair, SignJWT } from 'jose'
import { expect, it, onTestFinished } from 'vitest'
import type { TestEdge } from '../../../cli/test-edge.ts'
import { createToken } from '../../../client/core/login/create-token.ts'
import { createBackend } from '../../../client/features/server/index.ts'
import { openTopic } from '../../../client/features/topics/index.ts'
import { utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { MINUTE_MS } from '../../../protocol/core/base/units.ts'
import { EVIDENCE_LIFETIME_MS } from '../../../protocol/core/edge/verdict.ts'
import { codeOf, openClient } from '../../support/clients/clients.ts'
import { passFor } from '../../support/clients/passes.ts'
import { TOKEN_SECRET, withAccess } from '../../support/clients/tokens.ts'
import { startCloudEdge } from '../../support/servers/cloud-edge.ts'
import { buildFromSource } from '../../support/servers/local-edge.ts'
import { Webhook } from '../../support/servers/webhook.ts'

const WORKER = 'test/features/monitoring/breakable.edge.ts'
const USERS = ['ada', 'bob', 'cy']
const ROUND_MS = 30_000

async function startBreakableEdge(settings = {}) {
  const webhook = await Webhook.start()
  onTestFinished(() => webhook.stop())

  const logged: string[] = []
  const edge = await startCloudEdge({
    onLog: (line) => logged.push(line),
    build: await buildFromSource(WORKER, undefined, WORKER),
    cloud: { latencyMs: 0, isolatePerWake: true },
    vars: { TOKEN_SECRET, ALERT_URL: webhook.url, ...settings },
  })
  onTestFinished(() => edge[Symbol.asyncDispose]())

  const findAlert = () => webhook.notices.find(({ alert }) => alert === 'outage')?.text
  return { edge, logged, findAlert }
}

async function readHealth(edge: TestEdge) {
  const response = await fetch(`${edge.url}/health`)
  const { reason, parts } = await response.json()
  const failing = Object.keys(parts).filter((name) => parts[name].status !== 'ok')
  return { http: response.status, reason, failing }
}

const GREEN = { http: 200, reason: undefined, failing: [] }

/** Resolves to whether the visit has worked. */
type Visit = (edge: TestEdge, userId: string) => Promise<boolean>

/** Lets everyone try twice, and the edge report it. Resolves to the outcomes that occurred. */
async function visitTwice(edge: TestEdge, visit: Visit): Promise<boolean[]> {
  const outcomes: boolean[] = []
  for (let round = 0; round < 2; round++) {
    outcomes.push(...(await Promise.all(USERS.map((userId) => visit(edge, userId)))))
    await edge.advance(ROUND_MS)
  }

  return [...new Set(outcomes)]
}

/** Asks for TURN servers, which needs access but no object. Each user has an address of their own. */
async function presentToken(edge: TestEdge, userId: string, token: string): Promise<boolean> {
  const pass = await passFor(new Uint8Array(32).fill(userId.charCodeAt(0)))
  const url = edge.urlFrom(`203.0.113.${USERS.indexOf(userId) + 1}`)
  const headers = { Authorization: `Bearer ${pass}.${toBase64url(utf8(token))}` }
  const { status } = await fetch(`${url}/v1/turn`, { headers })

  return status === 200
}

const logIn: Visit = async (edge, userId) =>
  presentToken(edge, userId, await createToken(TOKEN_SECRET, { userId }))

const subscribe: Visit = async (edge, userId) => {
  const waypost = await openClient(edge.url, { ...withAccess({ userId }), features: [] })
  const topic = openTopic(waypost, `news of ${userId}`)
  topic.on('state', () => {})
  await expect.poll(() => topic.state === 'online' || topic.error !== undefined).toBe(true)

  const isOnline = topic.state === 'online'
  await waypost.close()
  return isOnline
}

const backendOf = ({ url }: TestEdge) => createBackend({ TOKEN_SECRET }, { edge: url })

const readDocument: Visit = async (edge) =>
  (await codeOf(backendOf(edge).readDocument('notes'))) === 'none'

const revoke: Visit = async (edge, userId) =>
  (await codeOf(backendOf(edge).revoke(userId))) === 'none'

it.each([
  ['topics', subscribe, 'others', 'TopicRelay objects are failing with exceptions'],
  ['backend', readDocument, 'others', 'BackendMember objects are failing with exceptions'],
  ['directory', revoke, 'services', 'users objects are failing with exceptions'],
  ['hook', logIn, 'logins', 'logins are failing with exceptions in the authorize hook'],
  ['hook that throws a plain object', logIn, 'logins', 'logins are failing with exceptions'],
  ['careless hook', logIn, 'logins', 'logins are failing with invalid answers'],
  ['hanging hook', logIn, 'logins', 'logins are failing with timeouts of the authorize hook'],
])('reports a broken %s, until it is repaired', async (FAULT, visit, part, cause) => {
  const { edge, findAlert } = await startBreakableEdge({ FAULT })

  expect(await visitTwice(edge, visit)).toEqual([false])
  const reason = expect.stringContaining(cause)
  expect(await readHealth(edge)).toEqual({ http: 503, reason, failing: [part] })
  await expect.poll(findAlert).toContain(cause)

  await edge.deploy({ vars: { FAULT: null } })
  expect(await visitTwice(edge, visit)).toEqual([true])
  await edge.advance(MINUTE_MS)
  expect(await readHealth(edge)).toEqual(GREEN)
})

it('reports a broken hook although it still refuses more callers than it fails', async () => {
  const { edge } = await startBreakableEdge({ FAULT: 'hook' })

  await visitTwice(edge, async (_, userId) => {
    for (const stranger of [`stranger of ${userId}`, `stranger near ${userId}`]) {
      await presentToken(edge, userId, await createToken(TOKEN_SECRET, { userId: stranger }))
    }

    return logIn(edge, userId)
  })

  expect(await readHealth(edge)).toMatchObject({ http: 503, failing: ['logins'] })
})

it('reports no outage while the hook admits more callers than it fails', async () => {
  const { edge } = await startBreakableEdge({ FAULT: 'hook' })

  await visitTwice(edge, async (_, userId) => {
    for (const lucky of [`lucky friend of ${userId}`, `lucky colleague of ${userId}`]) {
      await presentToken(edge, userId, await createToken(TOKEN_SECRET, { userId: lucky }))
    }

    return logIn(edge, userId)
  })

  expect(await readHealth(edge)).toMatchObject({ http: 200 })
})

it('logs the error of a hook that throws for a socket', async () => {
  const { edge, logged } = await startBreakableEdge({ FAULT: 'hook' })

  await subscribe(edge, 'ada')

  await expect.poll(() => logged.join('\n')).toMatch(/topics.*a planted fault/)
})

// ---- an identity provider -----------------------------------------------------------------------

async function startProvider() {
  const { publicKey, privateKey } = await generateKeyPair('ES256')
  const keySet = JSON.stringify({ keys: [{ ...(await exportJWK(publicKey)), kid: 'current' }] })
  const provider = { isDown: false }

  const server = createServer((_, response) =>
    response.writeHead(provider.isDown ? 503 : 200).end(keySet),
  )
  await new Promise<void>((resolve) => server.listen(0, '127.0.0.1', resolve))
  onTestFinished(() => void server.close().closeAllConnections())

  const logInWith =
    ({ kid = 'current', expiry = '1h' } = {}): Visit =>
    async (edge, userId) => {
      const token = await new SignJWT({ sub: userId, aud: 'app' })
        .setProtectedHeader({ alg: 'ES256', kid })
        .setIssuedAt()
        .setExpirationTime(expiry)
        .sign(privateKey)
      return presentToken(edge, userId, token)
    }

  const { port } = server.address() as AddressInfo
  const settings = { TOKEN_JWKS_URL: `http://127.0.0.1:${port}/keys`, TOKEN_AUDIENCE: 'app' }
  return { provider, logInWith, ...(await startBreakableEdge(settings)) }
}

it('reports an unreachable key set, until it is back', async () => {
  const { edge, provider, logInWith, findAlert } = await startProvider()
  const reason = 'logins are failing with failed downloads of TOKEN_JWKS_URL'
  provider.isDown = true

  expect(await visitTwice(edge, logInWith())).toEqual([false])
  expect(await readHealth(edge)).toEqual({ http: 503, reason, failing: ['logins'] })
  await expect.poll(findAlert).toContain(reason)

  provider.isDown = false
  expect(await visitTwice(edge, logInWith())).toEqual([true])
  await edge.advance(EVIDENCE_LIFETIME_MS)
  expect(await readHealth(edge)).toEqual(GREEN)
})

it.each([
  ['have expired', { expiry: '-1h' }],
  ['name an unknown key', { kid: 'invented' }],
])('stays green although all tokens %s', async (_, flaw) => {
  const { edge, logInWith } = await startProvider()

  // An isolate that has just downloaded the keys answers an unknown one with 503.
  const visit: Visit = async (...caller) => {
    const outcomes: boolean[] = []
    for (let attempt = 0; attempt < 4; attempt++) {
      outcomes.push(await logInWith(flaw)(...caller))
    }

    return outcomes.includes(true)
  }

  expect(await visitTwice(edge, visit)).toEqual([false])
  expect(await readHealth(edge)).toEqual(GREEN)
})
