// Keeps the messages and requests of the client's own channels away from removed devices.
//
// A removed device has its user's key, and a modified one can stay in its rooms until its lease
// ends. A link does not show which device it leads to, so during that time nothing is sent over any
// link to that user. Mail then goes to the remaining devices' mailboxes instead.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import {
  MAIL_DEVICE_CACHE_MS,
  MAIL_DEVICES_WAIT_MS,
  MAIL_PEERS_MAX,
} from '../../protocol/mail/limits.ts'
import type { DeviceList } from '../../protocol/mail/mailbox/devices.ts'
import type { UserRecord } from '../../protocol/users/directory.ts'
import { type Endpoint, type FeatureHost, leaseClockMs, within } from '../core/index.ts'
import { request } from '../users/index.ts'

/**
 * How long an answer is reused if the user has several devices, any of which could be removed at
 * any moment.
 */
const RECHECK_MS = 1_000

interface Check {
  untilMs: number
  isBarred?: boolean
  /** True if the peer is its user's current identity. */
  isCurrent?: boolean
}

export function recipientCheck(host: FeatureHost) {
  const checks = new BoundedMap<string, Promise<Check>>(MAIL_PEERS_MAX)

  /**
   * A stolen token admits any key, so we ask about the user's identity, and about the one that it
   * replaced if the peer is someone else.
   */
  async function update(check: Check, { id, access }: Endpoint): Promise<number> {
    const path = `v1/users?${new URLSearchParams({ userId: access?.userId ?? '' })}`
    const { user } = check.isCurrent ? {} : await request<{ user?: UserRecord }>(host.edge, path)
    check.isCurrent ||= user?.id === id
    const owners = check.isCurrent ? [id] : user ? [user.id, ...user.previousIds.slice(-1)] : []
    const lists = await Promise.all(
      owners.map((owner) => request<DeviceList>(host.edge, `v1/mailboxes/${owner}/devices`)),
    )
    check.isBarred = lists.some(({ removal }) => removal === 'recent')
    return check.isBarred || lists[0]?.devices[1] !== undefined ? RECHECK_MS : MAIL_DEVICE_CACHE_MS
  }

  return async (peer: Endpoint, limits: { timeoutMs: number }) => {
    const startMs = leaseClockMs()
    // Each check waits for the one before, which keeps the messages in order. If the edge does not
    // answer, its last answer stands, and later messages do not wait for the same request again.
    const checking = Promise.resolve(checks.get(peer.id)).then(async (last) => {
      if (last !== undefined && startMs < last.untilMs) return last
      const check = { ...last, untilMs: startMs + MAIL_DEVICE_CACHE_MS }
      const keepFor = (ms: number) => Object.assign(check, { untilMs: leaseClockMs() + ms })
      const updated = update(check, peer).then(keepFor, () => keepFor(RECHECK_MS))
      return withDeadline(updated, MAIL_DEVICES_WAIT_MS, () => check)
    })
    checks.set(peer.id, checking)
    const { isBarred, isCurrent } = await within(
      "checking the recipient's devices",
      { ...limits, closed: host.signal },
      () => checking,
    )
    if (!isBarred) return Math.max(1, Math.ceil(startMs + limits.timeoutMs - leaseClockMs()))
    const problem = `the user of the peer ${peer.id} has just removed a device, which a link may lead to`
    const hint = 'For about eleven minutes, only mail from a persistent identity reaches this user.'
    // This cause makes the router mail the message instead, which would be wrong for any other key,
    // because a thief may own its mailbox.
    throw new WaypostError('peer-unreachable', problem, {
      cause: isCurrent ? 'device-removed' : undefined,
      hint,
    })
  }
}
