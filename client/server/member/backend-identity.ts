// Opens the client of the *backend*, the Durable Object that acts for the application's server. The
// keys of the rooms' documents come from this client's identity.
//
// Backups copy the object's storage, so the identity is derived from the Worker's secrets on each
// start, and is never stored. If those secrets change, the user directory refuses the new identity
// like that of any user, and putting them back repairs that. The backend replaces its identity in
// the directory, which is final, only if the operator has raised BACKEND_KEY_VERSION.

import { LOCAL_ORIGIN } from '../../../protocol/core/access/server.ts'
import { SECRET_LENGTH_MIN } from '../../../protocol/core/admission/keys.ts'
import { utf8 } from '../../../protocol/core/base/bytes.ts'
import { decode, encode, u32 } from '../../../protocol/core/base/codec.ts'
import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { type BackendHost, readValue } from '../../../protocol/server/backend-host.ts'
import { BACKEND_SETTINGS } from '../../../protocol/server/settings.ts'
import type { ReadyWaypost } from '../../core/index.ts'
import { openSuite } from '../../core/internals.ts'
import { createHostedClient } from '../../hosted.ts'
import { openMail } from '../../mail/index.ts'
import { localNetwork } from './local-network.ts'
import { ObjectRows } from './object-rows.ts'

/** Holds the version of the identity that the directory has, unless that is the first. */
const ENROLLED_VERSION_KEY = 'key-version'
const FIRST_VERSION = 1

/**
 * A value can have several megabytes, so only this many are read at once in order to erase them.
 */
const ERASED_PER_BATCH = 8
/** Sorts after every key in the store. */
const END_OF_KEYS = '~'

export async function connectBackend(host: BackendHost): Promise<ReadyWaypost> {
  const isReplacing = isReplacementDue(host)
  const client = createHostedClient({
    ...localNetwork(host.env),
    edge: new URL(LOCAL_ORIGIN),
    network: host.network,
    rows: new ObjectRows(host.store),
    secret: await deriveSecret(host),
    replace: isReplacing ? { identity: true } : undefined,
  })

  openMail(client)
  const waypost = await client.ready.catch(explainRefusal)

  if (isReplacing) {
    host.store.write(new Map([[ENROLLED_VERSION_KEY, encode(u32, keyVersion(host))]]))
  }

  return waypost
}

/**
 * Empties the store if the identity is about to be replaced. It then describes documents and mail
 * that the new identity cannot use, and is encrypted with a key that may have leaked. Call this
 * before anything reads the store.
 */
export function eraseReplacedIdentity(host: BackendHost): void {
  if (!isReplacementDue(host)) {
    return
  }

  const readBatch = () => host.store.read('', END_OF_KEYS, ERASED_PER_BATCH)
  for (let batch = readBatch(); batch.length > 0; batch = readBatch()) {
    host.store.write(new Map(batch.map(({ key }) => [key, undefined])))
  }
}

function keyVersion({ env }: BackendHost): number {
  return BACKEND_SETTINGS.BACKEND_KEY_VERSION.read('BACKEND_KEY_VERSION', env.BACKEND_KEY_VERSION)
}

function isReplacementDue(host: BackendHost): boolean {
  const stored = readValue(host.store, ENROLLED_VERSION_KEY)
  const enrolledVersion = stored === undefined ? FIRST_VERSION : decode(u32, stored)
  return keyVersion(host) > enrolledVersion
}

/** The label differs from that of users' secrets, so no user id yields the same one. */
async function deriveSecret(host: BackendHost): Promise<Uint8Array> {
  const serverSecret = host.env.BACKEND_SECRET || host.env.IDENTITY_SECRET || ''
  if (serverSecret.length < SECRET_LENGTH_MIN) {
    const problem = `the edge needs a BACKEND_SECRET or an IDENTITY_SECRET of at least ${SECRET_LENGTH_MIN} characters, to derive the backend's keys`
    throw new WaypostError('unsupported', problem, {
      hint: 'Set a random BACKEND_SECRET on the edge, and keep a copy of it.',
    })
  }

  const { hash } = await openSuite()
  const label = `waypost/1 backend identity ${keyVersion(host)} ${host.network}`
  return hash.hmac(utf8(serverSecret), utf8(label))
}

/** The client's own errors for a refused identity speak of users and logins. */
function explainRefusal(error: unknown): never {
  const isRefused =
    error instanceof WaypostError &&
    (error.code === 'identity-conflict' || error.reason === 'identity-replaced')
  if (!isRefused) {
    throw error
  }

  const problem =
    "the backend's keys have changed, because the edge has another IDENTITY_SECRET, BACKEND_SECRET or BACKEND_KEY_VERSION than before"
  throw new WaypostError('identity-conflict', problem, {
    cause: error,
    hint: "Put the former value back. If it is lost or has leaked, raise BACKEND_KEY_VERSION, which gives up all rooms' documents.",
  })
}
