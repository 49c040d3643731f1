// Keeps the messages and requests of the client's own channels away from removed devices.
//
// A removed device has its user's key, and a modified one can stay in its rooms until its lease ends. A link does not show which device it
// leads to, so during that time nothing is sent over any link to that user. Mail then goes to the remaining devices' mailboxes instead.

import { BoundedMap } from '../../protocol/core/base/bounded-map.ts'
import { WaypostError } from '../../protocol/core/base/errors.ts'
import { withDeadline } from '../../protocol/core/base/promises.ts'
import { MAIL_DEVICE_CACHE_MS, MAIL_DEVICES_WAIT_MS, MAIL_PEERS_MAX } from '../../protocol/mail/limits.ts'
import type { DeviceList } from '../../protocol/mail/mailbox/devices.ts'
import { type FeatureHost, leaseClockMs, within } from '../core/index.ts'
import { request } from '../users/index.ts'

/** How long an answer is reused if the user has several devices, any of which could be removed at any moment. */
const RECHECK_MS = 1_000

export function recipientCheck(host: FeatureHost) {
  const checks = new BoundedMap<string, Promise<{ untilMs: number; isBarred: boolean }>>(MAIL_PEERS_MAX)
  return async (peer: string, limits: { timeoutMs: number }) => {
    const startMs = leaseClockMs()
    // Each check waits for the one before, which keeps the messages in order. If the edge does not answer, its last answer stands.
    const check = Promise.resolve(checks.get(peer)).then(async (last) => {
      if (last !== undefined && startMs < last.untilMs) return last
      const answer = request<DeviceList>(host.edge, `v1/mailboxes/${peer}/devices`)
      const list = await withDeadline(answer, MAIL_DEVICES_WAIT_MS, () => undefined).catch(() => undefined)
      const isBarred = list ? list.removal === 'recent' : last?.isBarred === true
      const isSettled = list !== undefined && !isBarred && list.devices?.[1] === undefined
      return { isBarred, untilMs: leaseClockMs() + (isSettled ? MAIL_DEVICE_CACHE_MS : RECHECK_MS) }
    })
    checks.set(peer, check)
    const { isBarred } = await within(
      "checking the recipient's devices",
      { ...limits, closed: host.signal },
      () => check,
    )
    if (!isBarred) return Math.max(1, Math.ceil(startMs + limits.timeoutMs - leaseClockMs()))
    const problem = `the peer ${peer} has just removed a device, which a link may lead to`
    const hint = 'For about eleven minutes, only mail from a persistent identity reaches this user.'
    throw new WaypostError('peer-unreachable', problem, { cause: 'device-removed', hint })
  }
}
