// Connects logged-in users to a closed edge (`LocalEdge.start({ vars: CLOSED })`), the way an
// application with logins does.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll } from 'vitest'
import { type Access, createIdentitySecret } from '../../../client/core/login/create-token.ts'
import type { ReadyWaypost, WaypostError } from '../../../client/index.ts'
import { openClient } from './clients.ts'
import type { NodeOptions } from './relay-client.ts'
import { withAccess } from './tokens.ts'

export const IDENTITY_SECRET = 'another secret of tests, from which identities are derived'
const devices = mkdtempSync(join(tmpdir(), 'waypost-users-'))
afterAll(() => rmSync(devices, { recursive: true, force: true }))

let users = 0

/** Returns a user id that no other test uses. */
export const newUser = (name = 'user') => `${name}-${process.pid}-${++users}`

export const secretOf = (userId: string, version = 1) =>
  createIdentitySecret(IDENTITY_SECRET, { network: 'default', userId, version })

/** The folder that holds the identities of one device. */
export const deviceDirectory = (device: number) => join(devices, String(device))

export interface UserOptions extends NodeOptions {
  /** Added to the user's tokens. */
  readonly access?: Access
  /** The version of the user's identity secret. */
  readonly version?: number
}

/**
 * Connects a user on one of its devices, and closes the client when the test ends. Connecting the
 * same device again is a second tab, or a reload if the first client has been closed.
 *
 * @example
 * const ada = newUser('ada')
 * const [laptop, phone] = [await openUser(edge.url, ada), await openUser(edge.url, ada, 2)]
 */
export function openUser(
  edge: string | readonly string[],
  userId: string,
  device = 1,
  { access, version, ...options }: UserOptions = {},
): Promise<ReadyWaypost> {
  return openClient(edge, {
    ...withAccess({ ...access, userId }),
    identity: { name: userId, secret: () => secretOf(userId, version) },
    directory: deviceDirectory(device),
    ...options,
  })
}

/**
 * Options for a client that cannot reach a closed edge, because the server of its tokens is down.
 */
export const withOutage = { token: () => Promise.reject(new TypeError('Failed to fetch')) }

/** Resolves to the code of the error with which the client closes. */
export const closeCodeOf = (waypost: ReadyWaypost) =>
  new Promise<string | undefined>((resolve) =>
    waypost.on('close', (error) => resolve(error?.reason ?? error?.code)),
  )

/** Resolves to the error with which the client closes. */
export const closeErrorOf = (waypost: ReadyWaypost) =>
  new Promise<WaypostError | undefined>((resolve) => waypost.on('close', resolve))
