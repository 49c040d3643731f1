// Rehearses a new visitor's join while the isolate starts.
//
// V8 compiles each function on its first call, which makes an isolate's first join several times as expensive as later ones. A request on
// the Free plan has only 10 ms of CPU, whereas startup has a second. The rehearsal moves most of that work, and the self-test of the
// platform's cryptography, into the startup (docs/decisions/0069-edge-cpu.md).
//
// The rehearsal must leave no trace. It has its own router, settings and network, and a stand-in for the room, so it reaches neither
// metrics, features, objects nor the application's `authorize` hook. Workers forbid I/O, timers and random numbers in global scope.

import { Hono } from 'hono'
import { PASS_LIFETIME_MS } from '../../protocol/core/admission/limits.ts'
import { mintPass } from '../../protocol/core/admission/pass.ts'
import { PASS_REQUEST_BYTES } from '../../protocol/core/admission/pass-issuer.ts'
import { makeClientChallenge } from '../../protocol/core/admission/pass-request.ts'
import { fromBase64url, toBase64url } from '../../protocol/core/base/encoding.ts'
import { joinSubprotocols } from '../../protocol/core/room/upgrade-headers.ts'
import { SESSION_BYTES, WIRE_VERSION } from '../../protocol/core/wire/frame-registry.ts'
import { issuePass } from './admission.ts'
import { passCheck } from './admission-context.ts'
import type { Edge, EdgeContext, Env, Route } from './feature.ts'
import { roomRoutes } from './routes/rooms.ts'
import { settings } from './settings/settings.ts'

/** The name of the room and of its network. */
const NAME = 'warm-up'
/** This address is reserved for documentation. Without an address, the join would skip the code of the rate limits. */
const HEADERS = { Upgrade: 'websocket', 'CF-Connecting-IP': '192.0.2.0' }
const ROOMS = { getByName: () => ({ fetch: async () => new Response(null, { status: 204 }) }) }
export const WARM_UP_ENV = { PASS_SECRET: 'A'.repeat(43), NETWORKS: NAME, ROOMS } as unknown as Env

const zeros = (length: number) => new Uint8Array(length)

/** Passes a join through `serve`, which checks a request and runs its route. Resolves to status 204 if the join has reached the room. */
export async function rehearseJoin(serve: (c: EdgeContext, route: Route) => Promise<Response>) {
  const app = new Hono<Edge>().get('/v1/rooms/:room', async (c) => {
    c.set('features', [])
    c.set('settings', settings(c.env))
    c.set('priority', 'high')
    const response = await serve(c, roomRoutes['GET /v1/rooms/:room'] as Route)
    // A new visitor also sends a pass request, in base64url. This one gets as far as the last check, which is that of its signature.
    const passRequest = fromBase64url(toBase64url(zeros(PASS_REQUEST_BYTES))) as Uint8Array
    passRequest.set(makeClientChallenge(Date.now(), zeros).bytes)
    await issuePass(c, passRequest)
    return response
  })
  const { hash, ring } = await passCheck(WARM_UP_ENV)
  const ids = { peer: zeros(32), session: zeros(SESSION_BYTES) }
  const join = { kind: 'join', version: WIRE_VERSION, ...ids, hello: zeros(0), metadata: zeros(0) } as const
  const claims = { subject: join.peer, expiresAtMs: Date.now() + PASS_LIFETIME_MS }
  const offered = joinSubprotocols(join, await mintPass(hash, ring.current, NAME, claims))
  const headers = { ...HEADERS, 'Sec-WebSocket-Protocol': offered.join() }
  return app.request(`/v1/rooms/${NAME}?network=${NAME}`, { headers }, WARM_UP_ENV)
}
