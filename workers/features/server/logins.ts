// The routes that the login handler of `waypost/server` calls to track and end users' logins. They
// keep their state in the user's shard of the directory, so an ordinary page load never wakes the
// backend. protocol/features/users/logins.ts has the rules.
//
// Every time in a request is by the application's clock, which also dates its logins and tokens.

import * as v from 'valibot'
import { RIGHTS } from '../../../protocol/core/access/access.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import { hasEnded } from '../../../protocol/features/users/logins.ts'
import type { Routes } from '../../core/feature.ts'
import { route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { eraseUser, getDirectoryShard, revokeAccess } from '../users/index.ts'

const userId = v.pipe(v.string(), v.maxLength(512))
const BODY_BYTES_MAX = 4_096
const commonOptions = {
  access: 'server',
  priority: 'high',
  query: { network: s.network },
  bytesMax: BODY_BYTES_MAX,
} as const

/** An overloaded edge never refuses critical requests, so no flood can delay a revocation. */
const revocationOptions = { ...commonOptions, priority: 'critical' } as const

const VisitBody = s.strictObject({
  userId,
  loggedInAtMs: v.optional(s.ms),
  wantsReplacement: v.boolean(),
  nowMs: s.ms,
})
const VisitAnswer = v.union([
  // The login has ended, is too old to replace the user's identity, or came without its time.
  v.object({
    kind: v.literal('refused'),
    reason: v.picklist(['ended', 'not-recent', 'untracked']),
  }),
  v.object({
    kind: v.literal('admitted'),
    /** The user's current identity, if there is one yet. */
    id: v.optional(s.peerId),
    /** The version of the secret from which this login derives the user's identity. */
    version: s.count,
    /** The versions of the secret that unfinished replacements of the identity had reserved. */
    abandonedVersions: v.array(s.count),
    /** True if this login may replace the identity. */
    mayReplace: v.boolean(),
  }),
])
const LoginBody = s.strictObject({ userId, loggedInAtMs: s.ms })
const SignOutBody = s.strictObject({ userId, loggedInAtMs: s.ms, nowMs: s.ms })
const SignOutEverywhereBody = s.strictObject({
  userId,
  loginsUntilMs: s.ms,
  nowMs: s.ms,
  isByServer: s.described('False if one of the logins has asked for this', v.boolean()),
})
const EraseBody = s.strictObject({ userId, loginsUntilMs: s.ms, nowMs: s.ms })
const KeptAccess = s.strictObject({
  rooms: v.exactOptional(v.array(v.string())),
  readOnly: v.exactOptional(v.array(v.string())),
  rights: v.exactOptional(v.array(v.picklist(RIGHTS))),
})
const RevokeBody = s.strictObject({ userId, nowMs: s.ms, keep: v.optional(KeptAccess) })

export const loginRoutes: Routes = {
  'POST /v1/server/visit': route({
    ...commonOptions,
    summary: 'Decide whether a login gets a token, and which version of the identity secret',
    body: s.json('The login', VisitBody),
    responses: { 200: s.json('The decision', VisitAnswer) },
    async handler(c) {
      const { userId, ...visit } = c.req.valid('json')
      const outcome = await getDirectoryShard(c, userId).recordVisit(userId, visit)

      // The user wants to replace their identity key, usually because a device was stolen. We first
      // revoke the access of all other logins, so that the thief cannot disturb the replacement.
      // The token for this visit will be dated `nowMs`, and must stay valid.
      if (outcome.kind === 'admitted' && visit.wantsReplacement) {
        await revokeAccess(c, {
          userId,
          reason: 'signed-out-everywhere',
          beforeMs: visit.nowMs,
          sparedLogin: visit.loggedInAtMs,
        })
      }

      return c.json(outcome)
    },
  }),
  'POST /v1/server/check-login': route({
    ...commonOptions,
    summary: 'Check whether a login has ended',
    body: s.json('The login', LoginBody),
    responses: { 200: s.json('The state of the login', v.object({ hasEnded: v.boolean() })) },
    async handler(c) {
      const { userId, loggedInAtMs } = c.req.valid('json')
      const logins = await getDirectoryShard(c, userId).logins(userId)

      return c.json({ hasEnded: hasEnded(logins, loggedInAtMs) })
    },
  }),
  'POST /v1/server/sign-out': route({
    ...revocationOptions,
    summary: 'End one login',
    body: s.json('The login', SignOutBody),
    responses: { 200: s.json('The login has ended', v.object({})) },
    async handler(c) {
      const { userId, loggedInAtMs, nowMs } = c.req.valid('json')
      await revokeAccess(c, {
        userId,
        reason: 'signed-out',
        beforeMs: nowMs,
        loginToEnd: loggedInAtMs,
      })

      return c.json({})
    },
  }),
  'POST /v1/server/sign-out-everywhere': route({
    ...revocationOptions,
    summary: "End all of a user's logins, tokens and sockets",
    body: s.json('The user, and the time of the last login to end', SignOutEverywhereBody),
    responses: {
      200: s.json('Whether the logins could be ended', v.object({ hasEnded: v.boolean() })),
    },
    async handler(c) {
      const body = c.req.valid('json')
      const { userId, loginsUntilMs, nowMs, isByServer } = body

      // This fails if the user's last visit came without `loggedInAtMs`. The tokens are revoked
      // anyway.
      const couldEndLogins = await getDirectoryShard(c, userId).endAllLogins(userId, loginsUntilMs)
      await revokeAccess(c, {
        userId,
        reason: 'signed-out-everywhere',
        beforeMs: justAfter(nowMs),
        isByServer,
      })

      return c.json({ hasEnded: couldEndLogins })
    },
  }),
  'POST /v1/server/revoke': route({
    ...revocationOptions,
    summary: "End a user's tokens and sockets, but not the logins",
    body: s.json('The user, and the access whose keys need not change', RevokeBody),
    // A server that issues a token for each room can list more rooms than fit into one.
    bytesMax: MIB,
    responses: { 200: s.json('The earlier tokens are refused', v.object({})) },
    async handler(c) {
      const { userId, nowMs, keep } = c.req.valid('json')
      await revokeAccess(c, { userId, reason: 'user-revoked', beforeMs: justAfter(nowMs), keep })

      return c.json({})
    },
  }),
  'POST /v1/server/erase-user': route({
    ...revocationOptions,
    summary: "End a user's access, and erase their devices, mail and entry in the directory",
    body: s.json('The user, and the time of the last login to end', EraseBody),
    responses: { 200: s.json('The user is erased', v.object({})) },
    async handler(c) {
      const { userId, loginsUntilMs, nowMs } = c.req.valid('json')
      await eraseUser(c, { userId, loginsUntilMs, beforeMs: justAfter(nowMs) })

      return c.json({})
    },
  }),
}

/** Revoking before this time also covers a token that was issued in this very millisecond. */
function justAfter(nowMs: number): number {
  return nowMs + 1
}
