// `waypost/topics`: publish and subscribe, for any number of peers.

import { WaypostError } from '../../protocol/core/base/errors.ts'
import { isReservedName, isRoomName, NAME_LENGTH_MAX } from '../../protocol/core/base/names.ts'
import { DEFAULT_TIMEOUT_MS } from '../../protocol/core/base/timeouts.ts'
import type { Subtle } from '../../protocol/core/crypto/subtle-crypto.ts'
import { PUBLIC, topicCipher } from '../../protocol/topics/crypto/password.ts'
import { GOSSIP_DEFAULTS } from '../../protocol/topics/gossip/limits.ts'
import { checkOptions, type FeatureHost, hostOf, nowMs, type Waypost, within } from '../core/index.ts'
import type { Topic, TopicOptions } from './api.ts'
import { Subscription } from './subscription.ts'

export type { GossipSettings } from '../../protocol/topics/gossip/limits.ts'
export type { Topic, TopicEvents, TopicMessageInfo, TopicOptions } from './api.ts'

/** The open topics of each client, by tag and name. */
const clients = new WeakMap<FeatureHost, Map<string, Subscription>>()

/**
 * Subscribes to a topic. Resolves once the relay has accepted the subscription; from then on, the client reconnects by itself.
 *
 * Each call returns a separate handle. The subscription ends when all handles are closed.
 *
 * @throws {WaypostError} `edge-unreachable` if the relay has not answered within `timeoutMs` (default: 30 s), and `not-allowed` if
 * the token does not cover this topic.
 * @example
 * const news = await openTopic<string>(waypost, 'news')
 * news.on('message', (text) => console.log(text))
 * news.on('missed', () => console.log('Some news may be missing.'))
 */
export async function openTopic<Message = unknown>(
  waypost: Waypost,
  name: string,
  options: TopicOptions<Message> = {},
): Promise<Topic<Message>> {
  checkArguments(name, options)
  const { password, signal, timeoutMs = DEFAULT_TIMEOUT_MS } = options
  const deadlineMs = nowMs() + timeoutMs
  const host = hostOf(waypost, 'topics')
  const { network, suite } = host
  const subtle = crypto.subtle as unknown as Subtle
  const cipher =
    password === undefined ? PUBLIC : await topicCipher(subtle, suite, { network, name, password })
  const what = `opening the topic '${name}'`
  host.signal.throwIfAborted()
  if (signal?.aborted) throw new WaypostError('aborted', `${what} was aborted`, { cause: signal.reason })
  const open = subscriptionsOf(host)
  const key = `${cipher.tag}/${name}`
  const known = open.get(key)
  if (known !== undefined && known.schema !== options.schema)
    throw new TypeError(
      `openTopic: '${name}' is already open with another schema; pass the same schema object each time`,
    )
  const subscription = known ?? new Subscription(waypost, name, cipher, options)
  open.set(key, subscription)
  if (known === undefined) subscription.closed.addEventListener('abort', () => open.delete(key))
  const topic = subscription.open()
  // Each caller has its own deadline. The subscription keeps trying for as long as any caller is waiting.
  const late = () => subscription.relay.socket.errorOf('unreachable')
  const limits = { timeoutMs: deadlineMs - nowMs(), signal, closed: subscription.closed, late }
  await within(what, limits, () => subscription.opened).catch(async (error) => {
    await topic.close()
    throw error
  })
  return topic as Topic<Message>
}

function subscriptionsOf(host: FeatureHost): Map<string, Subscription> {
  const known = clients.get(host)
  if (known !== undefined) return known
  const open = new Map<string, Subscription>()
  clients.set(host, open)
  host.edges.on('moved', () => {
    for (const subscription of open.values()) subscription.moved()
  })
  host.signal.addEventListener('abort', () => {
    for (const subscription of open.values()) subscription.end()
  })
  return open
}

function checkArguments(name: string, options: TopicOptions<unknown>): void {
  checkOptions('openTopic', options, ['schema', 'password', 'gossip', 'timeoutMs', 'signal'])
  if (typeof name !== 'string') throw new TypeError('openTopic: the name must be a string')
  if (!isRoomName(name) || isReservedName(name))
    throw new RangeError(
      `openTopic: invalid name ${JSON.stringify(name)}; use 1 to ${NAME_LENGTH_MAX} characters on one line, and do not start with 'waypost/'`,
    )
  const { password, schema, gossip } = options
  // Reject a password that is accidentally undefined, because the topic would otherwise be public.
  if ('password' in options && (typeof password !== 'string' || password === ''))
    throw new TypeError('openTopic: password must be a non-empty string; omit it for a public topic')
  if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function')
    throw new TypeError(
      'openTopic: schema must be a Standard Schema, such as one from Zod, Valibot or ArkType',
    )
  checkOptions('openTopic: gossip', gossip, Object.keys(GOSSIP_DEFAULTS))
  for (const [setting, value] of Object.entries(gossip ?? {}))
    if (!Number.isFinite(value) || value <= 0)
      throw new RangeError(`openTopic: gossip.${setting} must be a number above 0`)
}
