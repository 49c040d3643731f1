// The entry point of `waypost/topics`, which offers publish and subscribe for any number of peers.
// Messages travel through the topic's *relay* at the edge, and over direct links between the
// subscribers. `openTopic` validates its arguments, and returns a handle on a `Subscription`
// (subscription.ts), which does the work.

import { isReservedName, isRoomName, NAME_LENGTH_MAX } from '../../protocol/core/base/names.ts'
import { PUBLIC, topicCipher } from '../../protocol/topics/crypto/password.ts'
import { GOSSIP_DEFAULTS } from '../../protocol/topics/gossip/limits.ts'
import { checkOptions, getFeatureHost, openHandle, type Waypost } from '../core/index.ts'
import { requireSubtle } from '../core/internals.ts'
import type { Topic, TopicEvents, TopicOptions } from './api.ts'
import { Subscription, type TopicMembers } from './subscription.ts'

export type { GossipSettings } from '../../protocol/topics/gossip/limits.ts'
export type { Topic, TopicEvents, TopicMessageInfo, TopicOptions, TopicSendOptions } from './api.ts'

/**
 * Subscribes to a topic. Resolves once the relay has accepted the subscription; from then on, the
 * client reconnects by itself.
 *
 * Each call returns a separate handle. The subscription ends when all handles are closed.
 *
 * @throws {WaypostError} `edge-unreachable` if the relay has not answered within `timeoutMs`
 * (default: 30 s), and `not-allowed` if the token does not cover this topic. On a page that is
 * served over plain HTTP, a `password` is `unsupported`.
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

  const { password, schema, gossip, compress, timeoutMs, signal } = options
  const host = getFeatureHost(waypost, 'topics')
  const { suite } = host
  const { network } = host.self

  // Deriving the cipher is slow. We do not await it here, so that the timeout covers it too.
  const pendingCipher =
    password === undefined
      ? Promise.resolve(PUBLIC)
      : topicCipher(requireSubtle('topic passwords'), suite, { network, name, password })

  // Calls with the same name and password share one subscription. The tag stands for the password.
  const sharingId = pendingCipher.then(({ tag }) => `${tag}/${name}`)

  const topic = openHandle<TopicEvents<unknown>, Subscription, TopicMembers>(host, {
    title: `the topic '${name}'`,
    key: sharingId,
    events: ['message', 'missed', 'size'],
    limits: { timeoutMs, signal },

    // Calls that share a subscription must agree on these settings, unless they leave one
    // undefined. A missing schema becomes null, so that it does not match an existing schema.
    settings: { schema: schema ?? null, compress },
    settingsByValue: { gossip: gossip && { ...GOSSIP_DEFAULTS, ...gossip } },

    // `resource` is what the handles share: their state, their events, and a signal for closing.
    create: async (resource) => {
      const cipher = await pendingCipher
      resource.closed.throwIfAborted()
      return new Subscription(host, name, cipher, options, resource).whenOpen
    },
    api: (subscription, handle) => subscription.createApi(handle),
  })

  // Only the schema, if there is one, checks that the messages really have this type.
  return topic as Promise<Topic<Message>>
}

function checkArguments(name: string, options: TopicOptions<unknown>): void {
  checkOptions('openTopic', options, [
    'schema',
    'compress',
    'password',
    'gossip',
    'timeoutMs',
    'signal',
  ])

  if (typeof name !== 'string') {
    throw new TypeError('openTopic: the name must be a string')
  }

  if (!isRoomName(name) || isReservedName(name)) {
    throw new RangeError(
      `openTopic: invalid name ${JSON.stringify(name)}; use 1 to ${NAME_LENGTH_MAX} characters on one line, and do not start with 'waypost/'`,
    )
  }

  const { password, schema, gossip, compress = true } = options
  if (typeof compress !== 'boolean') {
    throw new TypeError('openTopic: compress must be a boolean')
  }

  // Reject a password that is accidentally undefined, because the topic would otherwise be public.
  if ('password' in options && (typeof password !== 'string' || password === '')) {
    throw new TypeError(
      'openTopic: password must be a non-empty string; omit it for a public topic',
    )
  }

  if (schema !== undefined && typeof schema?.['~standard']?.validate !== 'function') {
    throw new TypeError(
      'openTopic: schema must be a Standard Schema, such as one from Zod, Valibot or ArkType',
    )
  }

  checkOptions('openTopic: gossip', gossip, Object.keys(GOSSIP_DEFAULTS))

  for (const [setting, value] of Object.entries(gossip ?? {})) {
    if (!Number.isFinite(value) || value <= 0) {
      throw new RangeError(`openTopic: gossip.${setting} must be a number above 0`)
    }
  }
}
