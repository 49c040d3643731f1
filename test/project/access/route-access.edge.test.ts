// Tests every route and socket with every kind of caller, against a table of expected access.
//
// The routes come from their definitions, so a new route fails here until it has a line in POLICY.
// The expectations are written by hand, from docs/guides/access.md and docs/threat-model.md. They
// must never be derived from `Route.access`.

import { env, exports } from 'cloudflare:workers'
import { routePartykitRequest } from 'partyserver'
import { describe, expect, it } from 'vitest'
import { type Access, createToken } from '../../../client/features/server/index.ts'
import { PROOF_OF_WORK_BYTES } from '../../../protocol/core/admission/limits.ts'
import { hashAudience, makeClientChallenge } from '../../../protocol/core/admission/pass-request.ts'
import { concat, utf8 } from '../../../protocol/core/base/formats/bytes.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { CONTEXTS, ED25519_SEED_LABEL } from '../../../protocol/core/crypto/contexts.ts'
import { platformSuite } from '../../../protocol/core/crypto/platform-suite.ts'
import type { Subtle } from '../../../protocol/core/crypto/subtle-crypto.ts'
import { identityFromSeed, type Signer } from '../../../protocol/core/identity/keys.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import { DENIED } from '../../../protocol/core/wire/frame-registry.ts'
import { mailSubprotocols } from '../../../protocol/mail/frames.ts'
import { joinSubprotocols } from '../../../protocol/rooms/upgrade-headers.ts'
import type { Route } from '../../../workers/core/feature.ts'
import { helloOf } from '../../mail/edge/socket.edge.ts'
import { passFor, readPass } from '../../support/clients/passes.ts'
import { TOKEN_SECRET } from '../../support/clients/tokens.ts'
import { ADMIN, ADMIN_TOKEN } from '../../support/edge/admin.ts'
import { createJoinFrame, newPeer } from '../../support/edge/socket.ts'
import { isSocket, probeEdge, ROUTES, requestOf } from './route-probe.edge.ts'

const POLICY = {
  everyone: [
    'GET /health',
    'GET /openapi.json',
    'GET /v1/address',
    'GET /v1/bootstrap',
    'GET /v1/drain',
    'GET /v1/push',
    'POST /v1/passes',
    'GET /compat/peerjs',
    'GET /compat/peerjs/:key/id',
    // Access to a tunnelled socket is checked by the route that the tunnel connects to.
    'POST /v1/tunnels',
    'POST /v1/tunnels/sockets',
    'POST /v1/tunnels/events',
  ],
  totals: [
    'GET /network/events',
    'GET /network/health',
    'GET /network/queue/stats',
    'GET /network/topology',
  ],
  viewer: [
    'GET /metrics',
    'GET /network/metrics',
    'GET /network/peer/:id',
    'GET /network/private',
    'GET /network/topics',
  ],
  admin: [
    'GET /network/audit',
    'GET /network/blacklist',
    'POST /network/blacklist',
    'DELETE /network/blacklist/:id',
    'POST /network/alerts/test',
    'DELETE /v1/agreements/:room',
    'GET /v1/backup/objects',
    'GET /v1/backup/storage',
    'PUT /v1/backup/storage',
    'POST /v1/backup/storage',
    'DELETE /v1/backup/storage',
    'PUT /v1/drain',
    'DELETE /v1/drain',
  ],
  server: [
    'POST /v1/server/visit',
    'POST /v1/server/check-login',
    'POST /v1/server/sign-out',
    'POST /v1/server/sign-out-everywhere',
    'POST /v1/server/revoke',
    'POST /v1/server/erase-user',
    'POST /v1/server/attachments',
    'POST /v1/server/attachments/delete',
    'POST /v1/server/jobs',
    'POST /v1/server/online',
    'POST /v1/server/users',
    'POST /v1/server/users/unknown',
  ],
  room: [
    'GET /v1/rooms/:room',
    'POST /v1/rooms/:room/lease',
    'POST /v1/rooms/:room/document',
    'GET /v1/topics/:room',
    'POST /v1/topics/:room/lease',
    'GET /v1/agreements/:room',
    'POST /v1/agreements/:room/lease',
  ],
  join: [
    'GET /v1/documents/:id',
    'POST /v1/documents/:id/lease',
    'PUT /v1/documents/:id/shares/:peer',
    'DELETE /v1/documents/:id/shares/:peer',
    'PUT /v1/documents/:id/attachments/:attachment/:index',
    'GET /v1/documents/:id/attachments/:attachment/:index',
    'PUT /v1/documents/:id/attachments/:attachment',
    'DELETE /v1/documents/:id/attachments/:attachment',
    'GET /v1/turn',
    'POST /v1/attempts',
  ],
  anyRight: [
    'GET /v1/attachments/:attachment/:index',
    'GET /v1/users',
    'PUT /v1/users/me',
    'GET /v1/devices',
    'DELETE /v1/devices/:id',
    'POST /v1/vouchers/:peer',
  ],
  mailboxOwner: [
    'GET /v1/mailboxes/:id',
    'POST /v1/mailboxes/:id/lease',
    'PUT /v1/mailboxes/:id/access',
    'PUT /v1/mailboxes/:id/prekeys',
    'GET /v1/mailboxes/:id/messages',
    'DELETE /v1/mailboxes/:id/messages/:ids',
    'PUT /v1/mailboxes/:id/push',
    'DELETE /v1/mailboxes/:id/push',
  ],
  mailSender: [
    'GET /v1/mailboxes/:id/devices',
    'GET /v1/mailboxes/:id/prekeys',
    'POST /v1/mailboxes/:id/messages',
    'GET /v1/private/hops',
  ],
  mail: [
    'PUT /v1/attachments/:attachment/:index',
    'DELETE /v1/attachments/:attachment',
    'POST /v1/private/hops',
    'GET /v1/private/notices',
    'POST /v1/private/notices/lease',
    'POST /v1/private/mailbox',
    'POST /v1/private/mailboxes/:id',
  ],
  dhtReader: [
    'GET /v1/dht/records/:key',
    'GET /v1/dht/peers/:target',
    'GET /v1/dht/providers/:key',
    'GET /routing/v1/providers/:cid',
    'GET /routing/v1/peers/:peer',
    'GET /routing/v1/dht/closest/peers/:key',
    'GET /routing/v1/ipns/:name',
    // IPFS tools have no pass, but the record itself is signed.
    'PUT /routing/v1/ipns/:name',
  ],
  dht: ['PUT /v1/dht/records/:key', 'POST /v1/dht/providers', 'POST /v1/dht/providers/:key'],
  compat: [
    'GET /compat/y-webrtc',
    'GET /compat/tracker',
    'GET /compat/peerjs/peerjs',
    'GET /parties/:server/:room/*',
    'POST /parties/:server/:room/*',
    'PUT /parties/:server/:room/*',
    'DELETE /parties/:server/:room/*',
  ],
} satisfies Record<string, readonly string[]>
type Policy = keyof typeof POLICY

/**
 * The room names that a token's `rooms` or `readOnly` must list to cover all requests in this
 * table.
 */
const NAMES = [
  'stage',
  'compat/y-webrtc',
  'compat/tracker',
  'compat/peerjs/ada',
  'parties/chat/stage',
]
const random = (length: number) => crypto.getRandomValues(new Uint8Array(length))
const suite = await platformSuite(crypto.subtle as unknown as Subtle)

/** The persistent identity whose data the requests in this table ask for. */
const OWNER_SEED = random(32)
const OWNER = await identityFromSeed(suite, OWNER_SEED)
const PEER = OWNER.id

interface Caller {
  /** The peer and the network of the pass that this caller presents. */
  readonly pass?: readonly [peer: Uint8Array, network?: string]
  /** A credential that is presented in place of the pass of that peer. */
  readonly credential?: string
  readonly access?: Access
  readonly secret?: string
  readonly headers?: Readonly<Record<string, string>>
}

const PUBLIC: readonly Policy[] = ['everyone']
const OF_PEERS: readonly Policy[] = [
  'anyRight',
  'room',
  'join',
  'mailboxOwner',
  'mailSender',
  'mail',
  'dhtReader',
  'dht',
]
const OF_USERS: readonly Policy[] = [...PUBLIC, ...OF_PEERS, 'compat']
const OF_ANYONE: readonly Policy[] = [...PUBLIC, 'totals', 'mailSender', 'dhtReader', 'compat']
const except = (...policies: readonly Policy[]) =>
  OF_USERS.filter((policy) => !policies.includes(policy))
const user = (access: Access): Caller => ({ pass: [PEER], access })

type Row = readonly [title: string, caller: Caller, admitted: readonly Policy[]]

const CLOSED_EDGE: readonly Row[] = [
  ['nothing', {}, PUBLIC],
  ['a pass without a token', { pass: [PEER] }, PUBLIC],
  ['a token without a pass', { access: {} }, [...PUBLIC, 'compat']],
  ['a token with another secret', { ...user({}), secret: `not ${TOKEN_SECRET}` }, PUBLIC],
  ['an expired token', user({ expiresAt: new Date(Date.now() - 1_000) }), PUBLIC],
  ['a token without limits', user({}), OF_USERS],
  ['a pass for another network', { pass: [PEER, 'other'], access: {} }, [...PUBLIC, 'compat']],
  ['a token for another network', user({ network: 'other' }), PUBLIC],
  ['a token for this network', user({ network: 'default' }), OF_USERS],
  ['a token for these rooms', user({ rooms: NAMES }), OF_USERS],
  [
    'a token for other rooms',
    user({ rooms: ['stag', 'stage/*', 'other-*'] }),
    except('room', 'compat'),
  ],
  ['a token that only reads these rooms', user({ readOnly: NAMES }), except('compat')],
  ['a token that only reads other rooms', user({ readOnly: ['other'] }), OF_USERS],
  ['no rights', user({ rights: [] }), PUBLIC],
  [
    'all rights but join',
    user({ rights: ['send', 'presence', 'mail', 'dht'] }),
    except('room', 'join', 'compat'),
  ],
  ['all rights but send', user({ rights: ['join', 'presence', 'mail', 'dht'] }), except('compat')],
  ['all rights but presence', user({ rights: ['join', 'send', 'mail', 'dht'] }), OF_USERS],
  [
    'all rights but mail',
    user({ rights: ['join', 'send', 'presence', 'dht'] }),
    except('mailboxOwner', 'mailSender', 'mail'),
  ],
  [
    'all rights but dht',
    user({ rights: ['join', 'send', 'presence', 'mail'] }),
    except('dhtReader', 'dht'),
  ],
  ['only the right join', user({ rights: ['join'] }), [...PUBLIC, 'anyRight', 'room', 'join']],
  [
    'only the right mail',
    user({ rights: ['mail'] }),
    [...PUBLIC, 'anyRight', 'mailboxOwner', 'mailSender', 'mail'],
  ],
  ['only the right dht', user({ rights: ['dht'] }), [...PUBLIC, 'anyRight', 'dhtReader', 'dht']],
  ["another peer's own pass", { pass: [newPeer()], access: {} }, except('mailboxOwner')],
  ['a wrong admin token', { headers: { Authorization: `Bearer x${ADMIN_TOKEN}` } }, PUBLIC],
  ['the admin token', { headers: ADMIN }, [...PUBLIC, 'totals', 'viewer', 'admin']],
]

const OPEN_EDGE: readonly Row[] = [
  ['nothing', {}, OF_ANYONE],
  ['a pass', { pass: [PEER] }, [...OF_ANYONE, ...OF_PEERS]],
  ['a pass for another network', { pass: [PEER, 'other'] }, OF_ANYONE],
  ["another peer's own pass", { pass: [newPeer()] }, [...OF_ANYONE, ...except('mailboxOwner')]],
  ['the admin token', { headers: ADMIN }, [...OF_ANYONE, 'viewer', 'admin']],
]

async function requestBy(
  at: string,
  { pass, credential, access, secret = TOKEN_SECRET, headers }: Caller,
  room = 'stage',
) {
  const token = access && (await createToken(secret, access))
  const ownPass = pass ? await passFor(pass[0], { network: pass[1] }) : ''
  const shown = (credential ?? ownPass) + (token ? `.${toBase64url(utf8(token))}` : '')
  const offered = at.includes('mailboxes')
    ? mailSubprotocols(helloOf(), shown)
    : joinSubprotocols(createJoinFrame(pass?.[0]), shown)
  const credentials = isSocket(ROUTES[at] as Route)
    ? { 'Sec-WebSocket-Protocol': offered.join(', ') }
    : shown && { Authorization: `Bearer ${shown}` }
  const id = at.includes('documents') ? 'A'.repeat(43) : peerIdText(PEER)
  const keys = { key: id, target: id, cid: id, peer: peerIdText(PEER), name: id }

  return requestOf(at, {
    path: {
      ...keys,
      id,
      room,
      ids: 'A'.repeat(22),
      server: 'chat',
      attachment: 'A'.repeat(22),
      index: '0',
    },
    query: { id: 'ada', ...(token && { token }) },
    headers: { ...credentials, ...headers },
  })
}

/** Request bodies are validated after the caller is checked, and are tested separately. */
const changes = { body: { description: 'Not checked here' } }
const edgeWith = (vars: object, authorize?: () => Access) =>
  probeEdge(
    { ADMIN_TOKEN, NETWORK_VIEW: 'admin', ...vars },
    { changes, ...(authorize && { authorize }) },
  )
const closedEdge = edgeWith({ TOKEN_SECRET })
const REFUSALS = /^(not-allowed|token-expired|pass-\w+|admin-missing|admin-wrong)$/

async function expectAdmitted(
  probe: typeof closedEdge,
  caller: Caller,
  admitted: readonly Policy[],
) {
  const wrong: string[] = []
  for (const [policy, routes] of Object.entries(POLICY)) {
    for (const at of routes) {
      const { code } = await probe(await requestBy(at, caller))
      if (admitted.includes(policy as Policy) ? code !== 'reached' : !REFUSALS.test(code)) {
        wrong.push(`${at}: ${code}`)
      }
    }
  }

  expect(wrong).toEqual([])
}

it('lists each route exactly once in the access table', () => {
  expect(Object.values(POLICY).flat().sort()).toEqual(Object.keys(ROUTES).sort())
})

describe.each([
  ['closed edge', closedEdge, CLOSED_EDGE],
  ['open edge', edgeWith({}), OPEN_EDGE],
  [
    'open edge with NETWORK_VIEW=open',
    edgeWith({ NETWORK_VIEW: 'open' }),
    [['nothing', {}, [...OF_ANYONE, 'viewer']]],
  ],
] as const)('access table, %s', (_, probe, rows) => {
  it.each<Row>(rows)(
    'a caller with %s reaches exactly the routes that the policy names',
    (_, caller, admitted) => expectAdmitted(probe, caller, admitted),
  )
})

describe("access table, for a thief who has broken the Ed25519 key of the data's owner", () => {
  async function compactRequest({ key }: Signer): Promise<Uint8Array<ArrayBuffer>> {
    const challenge = makeClientChallenge(Date.now(), random).bytes
    const audience = await hashAudience(suite.hash, 'https://edge.example', 'default')
    const signature = await key.signCompact(CONTEXTS.pass, concat([challenge, audience]))

    return concat([challenge, new Uint8Array(PROOF_OF_WORK_BYTES), key.preimage, signature])
  }

  const requestPass = async (identity: Signer) =>
    exports.default.fetch('https://edge.example/v1/passes', {
      method: 'POST',
      body: await compactRequest(identity),
    })

  it("a request in the owner's name earns no pass, and opens no route", async () => {
    const response = await requestPass(OWNER)
    expect(await response.json()).toMatchObject({ error: { code: 'malformed' } })

    const thief: Caller = { pass: [PEER], credential: toBase64url(await compactRequest(OWNER)) }
    await expectAdmitted(edgeWith({}), thief, OF_ANYONE)
  })

  it("a pass for the owner's Ed25519 key, called ephemeral, is that of a stranger", async () => {
    const ed25519Seed = await suite.hash.expand(OWNER_SEED, ED25519_SEED_LABEL, 32)
    const twin = await identityFromSeed(suite, ed25519Seed, 'ephemeral')
    const { pass } = await (await requestPass(twin)).json<{ pass: string }>()
    expect(readPass(pass)?.subject).toEqual(twin.id)

    const asTwin: Caller = { pass: [twin.id], credential: pass }
    await expectAdmitted(edgeWith({}), asTwin, [...OF_ANYONE, ...except('mailboxOwner')])
    await expectAdmitted(closedEdge, { ...asTwin, access: {} }, except('mailboxOwner'))

    const asOwner = await requestBy('GET /v1/rooms/:room', { pass: [PEER], credential: pass })
    expect(await edgeWith({})(asOwner)).toMatchObject({ code: 'pass-foreign' })
  })
})

describe('access table, with an authorize hook', () => {
  const limited: Access = { rooms: ['other'], rights: ['join', 'send'] }
  const admitted: readonly Policy[] = [...PUBLIC, 'anyRight', 'join']

  it('restrictions from the hook apply in the same way as restrictions in a token', () =>
    expectAdmitted(
      edgeWith({}, () => limited),
      { pass: [PEER] },
      admitted,
    ))

  it("the token's restrictions still apply to fields that the hook leaves undefined", async () => {
    const fields = ['network', 'rooms', 'readOnly', 'rights', 'expiresAt']
    const probe = edgeWith({ TOKEN_SECRET }, () =>
      Object.fromEntries(fields.map((name) => [name, undefined])),
    )
    await expectAdmitted(probe, user(limited), admitted)
    await expectAdmitted(probe, user({ network: 'other' }), PUBLIC)
    await expectAdmitted(probe, user({ readOnly: NAMES }), except('compat'))
  })
})

it.each<readonly [Access, number, number]>([
  [{}, 0, 0],
  [{ readOnly: ['st*'] }, DENIED.send, 0],
  [{ rights: ['join', 'presence', 'mail', 'dht'] }, DENIED.send, DENIED.send],
  [{ rights: ['join', 'send', 'mail', 'dht'] }, DENIED.presence, DENIED.presence],
])(
  'the lease of a user with %j denies the same rights when a socket opens and when the lease is renewed',
  async (access, inRoom, elsewhere) => {
    for (const at of [...POLICY.room, ...POLICY.join]) {
      const { denied } = await closedEdge(await requestBy(at, user(access)))
      expect([at, denied]).toEqual([at, POLICY.room.includes(at) ? inRoom : elsewhere])
    }
  },
)

it.each([
  ['waypost/group/a', 'join', 'dht'],
  [`waypost/waiting/${peerIdText(PEER)}`, 'join', 'dht'],
  ['waypost/document:a/b', 'join', 'dht'],
  ['waypost/mesh', 'dht', 'join'],
  ['waypost/agreement', 'dht', 'join'],
] as const)(
  'the hidden room %s needs the right %s, ignores `rooms`, and records the denied rights in the lease',
  async (room, needed, other) => {
    const enter = async (right: 'join' | 'dht') =>
      closedEdge(await requestBy('GET /v1/rooms/:room', user({ rooms: [], rights: [right] }), room))
    expect((await enter(other)).code).toBe('not-allowed')
    const { code, denied = 0 } = await enter(needed)
    expect([code, denied & DENIED.send, denied & DENIED.mail]).toEqual([
      'reached',
      DENIED.send,
      DENIED.mail,
    ])
  },
)

// Topics refuse all reserved names.
const ROUTES_OF_HIDDEN_ROOMS = POLICY.room.filter((at) => !at.includes('topics'))

it.each(ROUTES_OF_HIDDEN_ROOMS)("%s refuses another peer's waiting room", async (at) => {
  const { code } = await closedEdge(await requestBy(at, user({}), 'waypost/waiting/another'))
  expect(code).toBe('not-allowed')
})

describe("an application's own router, which serves every binding", () => {
  const namespaces = Object.entries(env).filter(
    ([, binding]) => binding?.constructor.name === 'DurableObjectNamespace',
  )

  it.each(namespaces)('does not reach %s', async (_, Party) => {
    const request = new Request('https://app.test/parties/party/any', {
      headers: { Upgrade: 'websocket' },
    })

    // The call fails if the class has no `fetch`.
    const outcome = await routePartykitRequest(request, { Party } as never).then(
      (response) => response?.text(),
      (error) => error.message,
    )
    expect(outcome).toMatch(/belongs to Waypost|fetch\(\)/)
  })
})
