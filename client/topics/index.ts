// The entry point of `waypost/topics`, which offers publish and subscribe for any number of peers.
// Messages travel through the topic's *relay* at the edge, and over direct links between the
// subscribers. `openTopic` validates its arguments, and returns a handle on a `Subscription`
// (subscription.ts), which does the work.

import { isReservedName, isRoomName, NAME_LENGTH_MAX } from '../../protocol/core/base/names.ts'
import { PUBLIC, topicCipher } from '../../protocol/topics/crypto/password.ts'
import { GOSSIP_DEFAULTS } from '../../protocol/topics/gossip/limits.ts'
import {
  checkOptions,
  getFeatureHost,
  type Handle,
  openHandle,
  type Waypost,
} from '../core/index.ts'
import { requireSubtle } from '../core/internals.ts'
import type { Topic, TopicEvents, TopicOptions } from './api.ts'
import { Subscription } from './subscription.ts'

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

  const { password, schema = null, gossip, compress } = options
  const host = getFeatureHost(waypost, 'topics')
  const { suite } = host
  const { network } = host.self
  const cipher =
    password === undefined
      ? Promise.resolve(PUBLIC)
      : topicCipher(requireSubtle('topic passwords'), suite, { network, name, password })

  // Calls with the same key share one subscription, and must agree on its settings. The tag is
  // derived from the password.
  return openHandle<TopicEvents<unknown>, Subscription, Omit<Topic, keyof Handle>>(host, {
    title: `the topic '${name}'`,
    key: cipher.then(({ tag }) => `${tag}/${name}`),
    events: ['message', 'missed', 'size'],
    limits: options,
    settings: { schema, compress },
    settingsByValue: { gossip: gossip && { ...GOSSIP_DEFAULTS, ...gossip } },
    create: async (resource) => {
      const readyCipher = await cipher
      resource.closed.throwIfAborted()
      return new Subscription(host, name, readyCipher, options, resource).opened
    },
    api: (subscription, handle) => subscription.createApi(handle),
  }) as Promise<Topic<Message>>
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
