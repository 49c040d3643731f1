// The entry point of `waypost/topics`, which offers publish and subscribe for any number of peers.
// `openTopic` validates its arguments, and returns a handle on a `Subscription` (subscription.ts),
// which does the work. protocol/features/topics/README.md explains the design, and defines the
// terms.

import { isReservedName, isRoomName, NAME_LENGTH_MAX } from '../../../protocol/core/base/names.ts'
import { PUBLIC, topicCipher } from '../../../protocol/features/topics/crypto/password.ts'
import { GOSSIP_DEFAULTS } from '../../../protocol/features/topics/gossip/limits.ts'
import {
  type BaseWaypost,
  checkOptions,
  getFeatureHost,
  isServer,
  type Resource,
  requireSubtle,
  shareResource,
} from '../../host/index.ts'
import type { Topic, TopicEvents, TopicOptions, TopicSendOptions } from './api.ts'
import { Subscription } from './subscription.ts'

export type { GossipSettings } from '../../../protocol/features/topics/gossip/limits.ts'
export type { Topic, TopicEvents, TopicMessageInfo, TopicOptions, TopicSendOptions } from './api.ts'

type Events = TopicEvents<unknown>

/**
 * Subscribes to a topic, and returns its handle at once. The topic is ready when the relay has
 * accepted the subscription, and keeps trying through outages. It closes with `not-allowed` if the
 * token does not cover it, and with `unsupported` if it has a `password` on a page that is served
 * over plain HTTP.
 *
 * Each call returns a separate handle. The subscription ends when all handles are closed.
 *
 * @example
 * const news = openTopic<string>(waypost, 'news')
 * news.on('message', (text) => console.log(text))
 * news.on('missed', () => console.log('Some news may be missing.'))
 */
export function openTopic<Message = unknown>(
  waypost: BaseWaypost,
  name: string,
  options: TopicOptions<Message> = {},
): Topic<Message> {
  checkArguments(name, options)
  const { password, schema, gossip, compress, mesh = isServer() } = options
  if (gossip !== undefined && !mesh) {
    throw new TypeError('openTopic: gossip tunes the mesh, so it needs `mesh: true`')
  }

  const handle = shareResource<Events, Subscription>(waypost, {
    title: `the topic '${name}'`,
    key: `topics ${JSON.stringify([name, password])}`,
    events: ['message', 'missed', 'size'],

    // Calls that share a subscription must agree on these settings, unless they leave one
    // undefined. A missing schema becomes null, so that it does not match an existing schema.
    settings: { schema: schema ?? null, compress, mesh },
    settingsByValue: { gossip: gossip && { ...GOSSIP_DEFAULTS, ...gossip } },
    hasOwnState: true,
    start: (resource) => subscribe(waypost, name, { ...options, mesh }, resource),
  })

  const members = {
    name,
    get size() {
      return handle.instance?.size ?? 0
    },
    send: (message: Message, sendOptions?: TopicSendOptions) =>
      handle.guard('send', sendOptions, (guarded) => {
        const value = handle.preserve(message, 'message')
        return handle.resource.whenReady('send', guarded, (limits = {}) =>
          (handle.instance as Subscription).send(value, limits),
        )
      }),
  }

  // Only the schema, if there is one, checks that the messages really have this type.
  return handle.expose(members, options) as Topic<Message>
}

async function subscribe(
  waypost: BaseWaypost,
  name: string,
  options: TopicOptions<unknown>,
  resource: Resource<Events>,
): Promise<Subscription> {
  const host = getFeatureHost(waypost, 'topics')
  const { password } = options
  const { network } = host.self
  const cipher =
    password === undefined
      ? PUBLIC
      : await topicCipher(requireSubtle('topic passwords'), host.suite, {
          network,
          name,
          password,
        })

  resource.closed.throwIfAborted()
  return new Subscription(host, name, cipher, options, resource)
}

function checkArguments(name: string, options: TopicOptions<unknown>): void {
  checkOptions('openTopic', options, [
    'schema',
    'compress',
    'password',
    'mesh',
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

  const { password, schema, gossip } = options
  for (const flag of ['compress', 'mesh'] as const) {
    if (options[flag] !== undefined && typeof options[flag] !== 'boolean') {
      throw new TypeError(`openTopic: ${flag} must be a boolean`)
    }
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
