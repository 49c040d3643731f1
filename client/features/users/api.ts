// The functions of `waypost/users`. They look up and verify the users of a closed edge, list and
// remove the devices of this client's identity, and vouch for newcomers.

import { WaypostError } from '../../../protocol/core/base/errors.ts'
import { identityError } from '../../../protocol/core/base/identity-errors.ts'
import { parsePeerId } from '../../../protocol/core/identity/peer-id-codec.ts'
import { newestRecord } from '../../../protocol/features/users/pins.ts'
import { safetyNumber } from '../../../protocol/features/users/safety-number.ts'
import {
  type BaseWaypost,
  type ClientOptions,
  getAccount,
  getClientEarly,
  getFeatureHost,
  getOpenHandle,
  type PeerId,
  signOutWithoutClient,
  whenReady,
} from '../../host/index.ts'
import { type DeviceReplacement, getUsers } from './index.ts'
import { requestDirectory } from './requests.ts'

export { type PasskeyOptions, passkeySecret } from './passkey.ts'
export { createRecoveryPhrase, recoveryPhraseSecret } from './recovery-phrase.ts'

export { type ReplaceOptions, type ReplaceResult, runReplacement } from './replacement.ts'

export type { DeviceReplacement }

/** A user of a closed edge, as returned by `findUser()`. */
export interface User {
  readonly userId: string
  /** The id of the user's identity, which is the same on all of their devices. */
  readonly id: PeerId
  /**
   * Eight groups of five digits. If this user sees the same number for you, neither identity has
   * been swapped by the edge.
   */
  readonly safetyNumber: string
  /**
   * `changed` means that the user was verified, and now has another key. Nothing is sent to the
   * user until you pass its `safetyNumber` to `verifyUser()` or `acceptKey()`.
   */
  readonly verification: 'unverified' | 'verified' | 'changed'
  /**
   * After a change, the number that you had verified. If the user still sees this one, the new key
   * is false, and passing this number to `verifyUser()` dismisses it.
   */
  readonly verifiedSafetyNumber?: string
}

/** One of the user's devices, as returned by `listDevices()`. */
export interface Device {
  readonly id: string
  /** The browser and the system, such as 'Firefox on Android', as the device reported them. */
  readonly name: string
  /** When the user logged in on this device, if your server passes `loggedInAt`. */
  readonly loggedInAt?: Date
  readonly isCurrent: boolean
  readonly enrolledAt: Date
  /**
   * When the device last connected, to within an hour. For a device that stays connected, it is
   * updated once a day.
   */
  readonly seenAt: Date
  /**
   * Set if another device has taken this one's place. It gets no mail, but can come back unless you
   * remove it.
   */
  readonly replacedAt?: Date
}

/** A device as the edge lists it. */
interface ListedDevice extends Pick<Device, 'id' | 'name'> {
  readonly loggedInAtMs?: number
  readonly enrolledAtMs: number
  readonly seenAtMs: number
  readonly replacedAtMs?: number
}

/**
 * Looks up a user who has connected with a persistent identity. The answer may be a minute old.
 * While the edge is unreachable, it is the last answer that this device has seen.
 *
 * @throws {WaypostError} `not-found` if the user has never connected, or if the edge is open and
 * so has no users.
 * @example
 * const { safetyNumber } = await findUser(waypost, 'bob')
 */
export async function findUser(waypost: BaseWaypost, userId: string): Promise<User> {
  const { self } = await waitForHost(waypost, 'findUser')
  const pin = await getUsers(waypost).requirePin(userId)
  const { id } = newestRecord(pin)
  const user = { userId, id, safetyNumber: safetyNumber(self.id, id) }

  if (pin.change === undefined) {
    return { ...user, verification: pin.isVerified ? 'verified' : 'unverified' }
  }

  const verifiedSafetyNumber = safetyNumber(self.id, pin.id)
  return { ...user, verification: 'changed', verifiedSafetyNumber }
}

/**
 * Marks a user as verified on this device, once the two of you have compared safety numbers. If the
 * user's key changes later, sending and sharing reject with `key-changed`, and mail from the new
 * key is held, until you call this function again or `acceptKey()`.
 *
 * @throws {WaypostError} `key-changed` if the number is neither that of the user's newest key,
 * nor the one that was verified before.
 * @example
 * const { safetyNumber } = await findUser(waypost, 'bob')
 * if (confirm(`Does Bob see ${safetyNumber}?`)) await verifyUser(waypost, 'bob', safetyNumber)
 */
export function verifyUser(
  waypost: BaseWaypost,
  userId: string,
  safetyNumber: string,
): Promise<void> {
  return approve(waypost, userId, safetyNumber, { isVerified: true })
}

/**
 * Accepts the key with this safety number without comparing it, which leaves the user unverified.
 * Sending works again, and the mail that was held is delivered.
 *
 * @throws {WaypostError} `key-changed` if the number is not that of the user's newest key.
 * @example
 * const { safetyNumber } = await findUser(waypost, 'bob')
 * if (confirm('Bob has a new key. Send anyway?')) await acceptKey(waypost, 'bob', safetyNumber)
 */
export function acceptKey(
  waypost: BaseWaypost,
  userId: string,
  safetyNumber: string,
): Promise<void> {
  return approve(waypost, userId, safetyNumber, { isVerified: false })
}

/**
 * Trusts the key that has this safety number, which may be the key that this device has pinned for
 * the user, or a newer one that the directory has reported.
 */
async function approve(
  waypost: BaseWaypost,
  userId: string,
  comparedNumber: string,
  trust: { readonly isVerified: boolean },
): Promise<void> {
  if (typeof comparedNumber !== 'string') {
    throw new TypeError('the safety number must be a string, as `findUser()` returns it')
  }

  const { self } = await waitForHost(waypost, 'verifyUser')
  if (userId === waypost.userId) {
    throw new RangeError("a device always trusts its own user's key")
  }

  const users = getUsers(waypost)
  const pin = await users.requirePin(userId)

  const withoutSpaces = (number: string) => number.replace(/\s/g, '')
  const hasComparedNumber = (key: PeerId) =>
    withoutSpaces(safetyNumber(self.id, key)) === withoutSpaces(comparedNumber)

  const id = [pin.id, newestRecord(pin).id].find(hasComparedNumber)
  if (id === undefined) {
    throw new WaypostError('key-changed', `the user '${userId}' has another safety number`, {
      hint: 'Call `findUser()` again, and show the number that it returns.',
    })
  }

  await users.pins.approve(userId, id, trust)
}

/**
 * Lists the devices that use this client's identity. The tabs of one browser profile count as one
 * device.
 *
 * @example
 * for (const { name, seenAt } of await listDevices(waypost))
 *   console.log(`${name}, last seen ${seenAt}`)
 */
export async function listDevices(waypost: BaseWaypost): Promise<Device[]> {
  const { edge } = await requirePersistentHost(waypost, 'listDevices')
  const { devices } = await requestDirectory<{ devices: ListedDevice[] }>(edge, 'v1/devices')
  const currentId = await getUsers(waypost).deviceId()

  return devices.map(({ enrolledAtMs, seenAtMs, replacedAtMs, loggedInAtMs, ...device }) => ({
    ...device,
    ...(loggedInAtMs !== undefined && { loggedInAt: new Date(loggedInAtMs) }),
    isCurrent: device.id === currentId,
    enrolledAt: new Date(enrolledAtMs),
    seenAt: new Date(seenAtMs),
    ...(replacedAtMs !== undefined && { replacedAt: new Date(replacedAtMs) }),
  }))
}

/**
 * Calls the listener when one of the user's devices has replaced another, which happens when a
 * fifth device connects. Returns a function that removes the listener.
 *
 * A device that was offline is told when it next connects, so add the listener right after
 * `createClient()`.
 *
 * @example
 * onDeviceReplaced(waypost, ({ device, by }) => console.log(`${by.name} replaced ${device.name}`))
 */
export function onDeviceReplaced(
  waypost: BaseWaypost,
  listener: (replacement: DeviceReplacement) => void,
): () => void {
  const { options } = getClientEarly(waypost, 'onDeviceReplaced')
  if (options.identity === undefined && options.auth === undefined) {
    throw new TypeError('onDeviceReplaced: only a client with an `identity` has devices')
  }

  const stopped = new AbortController()
  const waiting = new AbortController()
  stopped.signal.addEventListener('abort', () => waiting.abort())

  getOpenHandle(waypost, 'onDeviceReplaced').follow(waiting.signal, ({ isReady }) => {
    if (isReady) {
      waiting.abort()
      getUsers(waypost).events.add('deviceReplaced', listener, { signal: stopped.signal })
    }
  })

  return () => stopped.abort()
}

/**
 * Removes a device. Its stored mail is deleted, it gets no more, and its client closes with
 * `signed-out`. A closed edge also stops accepting the tokens that the user had so far; the
 * user's other devices get new ones by themselves.
 *
 * The device's login ends too, so it comes back only if someone logs in there again. It still knows
 * the identity's key, so after a theft, call `replaceIdentity()`. Without `auth`, give your tokens
 * a `loggedInAt`, or end that login yourself first.
 *
 * @throws {WaypostError} `not-allowed` if that device logged in during the last ten minutes and
 * this one did not, `not-found` if there is no such device, `unsupported` if your login handler
 * gets no `loggedInAt`, or `edge-unreachable` if any of the client's edges could not be told.
 * @example
 * for (const { id, isCurrent } of await listDevices(waypost))
 *   if (!isCurrent) await removeDevice(waypost, id)
 */
export async function removeDevice(waypost: BaseWaypost, deviceId: string): Promise<void> {
  const { login } = getAccount(await requirePersistentHost(waypost, 'removeDevice'))
  parsePeerId(deviceId) // Throws if the id is malformed.
  await login?.assertRevocable('removing a device')

  const users = getUsers(waypost)
  if (deviceId === (await users.deviceId())) {
    const close = () => users.close(identityError('device-removed', 'this device has been removed'))
    const { shared } = getClientEarly(waypost, 'removeDevice')
    return shared.closeOnPurpose(users.removeDevice(deviceId).then(close))
  }

  const wasListed = await users.removeDevice(deviceId)
  if (!wasListed) {
    throw new WaypostError('not-found', 'there is no such device', {
      hint: 'Pass an `id` from `listDevices()`.',
    })
  }
}

/**
 * Ends all of the user's logins, including this one. The client closes with `signed-out`, and so do
 * those on the other devices. They keep their data until the user logs in again.
 *
 * You can pass `{ auth }` instead of a client. That works even if no client can start, for example
 * because a thief keeps four devices online.
 *
 * @throws {WaypostError} `unsupported` if your login handler gets no `loggedInAt`, or `signed-out`
 * if this login had already ended, in which case the others have not.
 * @example
 * await signOutEverywhere(waypost)
 */
export async function signOutEverywhere(
  waypost: BaseWaypost | { readonly auth: NonNullable<ClientOptions['auth']> },
): Promise<void> {
  if ('auth' in waypost) {
    return signOutWithoutClient(waypost.auth)
  }

  const { login } = getAccount(await requirePersistentHost(waypost, 'signOutEverywhere'))
  if (login === undefined) {
    throw new TypeError('signOutEverywhere: only a client with `auth` can end logins')
  }

  const { shared } = getClientEarly(waypost, 'signOutEverywhere')
  await shared.closeOnPurpose(login.signOutEverywhere())
}

/**
 * Resolves to a voucher, with which the peer with this id can get a pass without proof of work
 * during the next ten minutes. Only an established identity can vouch, and only if the edge has set
 * `VOUCHERS_PER_DAY`.
 *
 * @throws {WaypostError} `not-allowed` if vouching is off or this identity is too new, or `quota`
 * if today's vouchers are used up.
 * @example
 * const voucher = await vouchFor(waypost, peerId)
 */
export async function vouchFor(waypost: BaseWaypost, peer: string): Promise<string> {
  parsePeerId(peer) // Throws if the id is malformed.
  const { edge } = await requirePersistentHost(waypost, 'vouchFor')

  const path = `v1/vouchers/${peer}`
  const { voucher } = await requestDirectory<{ voucher: string }>(edge, path, { method: 'POST' })
  return voucher
}

/**
 * Gets this client's pass with a voucher from `vouchFor()`. Call it before you open a room. A
 * closed edge still requires a token.
 *
 * @throws {WaypostError} `not-allowed` if the voucher has expired or was issued for another peer.
 * @example
 * await redeemVoucher(waypost, voucher)
 */
export async function redeemVoucher(waypost: BaseWaypost, voucher: string): Promise<void> {
  await getAccount(await waitForHost(waypost, 'redeemVoucher')).redeemVoucher(voucher)
}

async function waitForHost(waypost: BaseWaypost, caller: string) {
  await whenReady(waypost, caller)
  return getFeatureHost(waypost, 'users')
}

async function requirePersistentHost(waypost: BaseWaypost, caller: string) {
  const host = await waitForHost(waypost, caller)
  if (!host.self.isPersistent) {
    throw new TypeError(`${caller}: only a client with an \`identity\` has devices`)
  }

  host.signal.throwIfAborted()
  return host
}
