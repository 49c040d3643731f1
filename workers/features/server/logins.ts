// The routes that the login handler of `waypost/server` calls to track and end users' logins. They
// keep their state in the user's shard of the directory, so an ordinary page load never wakes the
// backend. protocol/features/users/logins.ts has the rules.
//
// Every time in a request is by the application's clock, which also dates its logins and tokens.

import { RIGHTS } from '../../../protocol/core/access/access.ts'
import { MIB } from '../../../protocol/core/base/units.ts'
import { hasEnded } from '../../../protocol/features/users/logins.ts'
import type { EdgeContext, Routes } from '../../core/feature.ts'
import * as s from '../../core/schema.ts'
import { getBody } from '../../routing/validation.ts'
import { eraseUser, getDirectoryShard, revokeAccess } from '../users/index.ts'

const userId = s.text({ maxLength: 512 })
const BODY_BYTES_MAX = 4_096
const commonOptions = {
  access: 'server',
  priority: 'high',
  query: { network: s.networkName },
  bytesMax: BODY_BYTES_MAX,
} as const

/** An overloaded edge never refuses critical requests, so no flood can delay a revocation. */
const revocationOptions = { ...commonOptions, priority: 'critical' } as const

const VisitBody = s.object({
  userId,
  loggedInAtMs: s.optional(s.ms),
  wantsReplacement: s.flag,
  nowMs: s.ms,
})
const VisitAnswer = s.anyOf(
  // The login has ended, is too old to replace the user's identity, or came without its time.
  s.object({ kind: s.only('refused'), reason: s.oneOf(['ended', 'not-recent', 'untracked']) }),
  s.object({
    kind: s.only('admitted'),
    /** The user's current identity, if there is one yet. */
    id: s.optional(s.peerId),
    /** The version of the secret from which this login derives the user's identity. */
    version: s.count,
    /** The versions of the secret that unfinished replacements of the identity had reserved. */
    abandonedVersions: s.list(s.count),
    /** True if this login may replace the identity. */
    mayReplace: s.flag,
  }),
)
const LoginBody = s.object({ userId, loggedInAtMs: s.ms })
const SignOutBody = s.object({ userId, loggedInAtMs: s.ms, nowMs: s.ms })
const SignOutEverywhereBody = s.object({
  userId,
  loginsUntilMs: s.ms,
  nowMs: s.ms,
  isByServer: s.described('False if one of the logins has asked for this', s.flag),
})
const EraseBody = s.object({ userId, loginsUntilMs: s.ms, nowMs: s.ms })
const KeptAccess = s.object({
  rooms: s.optional(s.list(s.text())),
  readOnly: s.optional(s.list(s.text())),
  rights: s.optional(s.list(s.oneOf(RIGHTS))),
})
const RevokeBody = s.object({ userId, nowMs: s.ms, keep: s.optional(KeptAccess) })

export const loginRoutes: Routes = {
  'POST /v1/server/visit': {
    ...commonOptions,
    summary: 'Decide whether a login gets a token, and which version of the identity secret',
    body: s.json('The login', VisitBody),
    responses: { 200: s.json('The decision', VisitAnswer) },
    handler: decideVisit,
  },
  'POST /v1/server/check-login': {
    ...commonOptions,
    summary: 'Check whether a login has ended',
    body: s.json('The login', LoginBody),
    responses: { 200: s.json('The state of the login', s.object({ hasEnded: s.flag })) },
    handler: checkLogin,
  },
  'POST /v1/server/sign-out': {
    ...revocationOptions,
    summary: 'End one login',
    body: s.json('The login', SignOutBody),
    responses: { 200: s.json('The login has ended', s.object({})) },
    handler: signOut,
  },
  'POST /v1/server/sign-out-everywhere': {
    ...revocationOptions,
    summary: "End all of a user's logins, tokens and sockets",
    body: s.json('The user, and the time of the last login to end', SignOutEverywhereBody),
    responses: { 200: s.json('Whether the logins could be ended', s.object({ hasEnded: s.flag })) },
    handler: signOutEverywhere,
  },
  'POST /v1/server/revoke': {
    ...revocationOptions,
    summary: "End a user's tokens and sockets, but not the logins",
    body: s.json('The user, and the access whose keys need not change', RevokeBody),
    // A server that issues a token for each room can list more rooms than fit into one.
    bytesMax: MIB,
    responses: { 200: s.json('The earlier tokens are refused', s.object({})) },
    handler: revoke,
  },
  'POST /v1/server/erase-user': {
    ...revocationOptions,
    summary: "End a user's access, and erase their devices, mail and entry in the directory",
    body: s.json('The user, and the time of the last login to end', EraseBody),
    responses: { 200: s.json('The user is erased', s.object({})) },
    handler: erase,
  },
}

async function decideVisit(c: EdgeContext): Promise<Response> {
  const { userId, ...visit } = getBody(c, VisitBody)
  const outcome = await getDirectoryShard(c, userId).recordVisit(userId, visit)

  // The user wants to replace their identity key, usually because a device was stolen. We first
  // revoke the access of all other logins, so that the thief cannot disturb the replacement. The
  // token for this visit will be dated `nowMs`, and must stay valid.
  if (outcome.kind === 'admitted' && visit.wantsReplacement) {
    await revokeAccess(c, {
      userId,
      reason: 'signed-out-everywhere',
      beforeMs: visit.nowMs,
      sparedLogin: visit.loggedInAtMs,
    })
  }

  return c.json(outcome)
}

async function checkLogin(c: EdgeContext): Promise<Response> {
  const { userId, loggedInAtMs } = getBody(c, LoginBody)
  const logins = await getDirectoryShard(c, userId).logins(userId)

  return c.json({ hasEnded: hasEnded(logins, loggedInAtMs) })
}

async function signOut(c: EdgeContext): Promise<Response> {
  const { userId, loggedInAtMs, nowMs } = getBody(c, SignOutBody)
  await revokeAccess(c, { userId, reason: 'signed-out', beforeMs: nowMs, loginToEnd: loggedInAtMs })

  return c.json({})
}

async function signOutEverywhere(c: EdgeContext): Promise<Response> {
  const body = getBody(c, SignOutEverywhereBody)
  const { userId, loginsUntilMs, nowMs, isByServer } = body

  // This fails if the user's last visit came without `loggedInAtMs`. The tokens are revoked anyway.
  const couldEndLogins = await getDirectoryShard(c, userId).endAllLogins(userId, loginsUntilMs)
  await revokeAccess(c, {
    userId,
    reason: 'signed-out-everywhere',
    beforeMs: justAfter(nowMs),
    isByServer,
  })

  return c.json({ hasEnded: couldEndLogins })
}

async function revoke(c: EdgeContext): Promise<Response> {
  const { userId, nowMs, keep } = getBody(c, RevokeBody)
  await revokeAccess(c, { userId, reason: 'user-revoked', beforeMs: justAfter(nowMs), keep })

  return c.json({})
}

async function erase(c: EdgeContext): Promise<Response> {
  const { userId, loginsUntilMs, nowMs } = getBody(c, EraseBody)
  await eraseUser(c, { userId, loginsUntilMs, beforeMs: justAfter(nowMs) })

  return c.json({})
}

/** Revoking before this time also covers a token that was issued in this very millisecond. */
function justAfter(nowMs: number): number {
  return nowMs + 1
}
