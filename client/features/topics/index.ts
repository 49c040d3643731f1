// The entry point of `waypost/topics`, which offers publish and subscribe for any number of peers.
// `openTopic` validates its arguments, and returns a handle on a `Subscription` (subscription.ts),
// which does the work. protocol/features/topics/README.md explains the design, and defines the
// terms.

import { isReservedName, isRoomName, NAME_LENGTH_MAX } from '../../../protocol/core/base/names.ts'
import { PUBLIC, topicCipher } from '../../../protocol/features/topics/crypto/password.ts'
import { GOSSIP_DEFAULTS } from '../../../protocol/features/topics/gossip/limits.ts'
import {
  checkOptions,
  getFeatureHost,
  getOpenHandle,
  isServer,
  OpenHandle,
  type Resource,
  requireSubtle,
  shareResource,
  type Waypost,
} from '../../host/index.ts'
import type { Topic, TopicEvents, TopicOptions, TopicSendOptions } from './api.ts'
import { Subscription } from './subscription.ts'

export type { GossipSettings } from '../../../protocol/features/topics/gossip/limits.ts'
export type { Topic, TopicEvents, TopicMessageInfo, TopicOptions, TopicSendOptions } from './api.ts'

type Events = TopicEvents<unknown>

/** What the handles on a topic share. The subscription starts once the client is ready. */
interface OpenTopic {
  subscription?: Subscription
}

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
  waypost: Waypost,
  name: string,
  options: TopicOptions<Message> = {},
): Topic<Message> {
  checkArguments(name, options)
  const { password, schema, gossip, compress, mesh = isServer() } = options
  if (gossip !== undefined && !mesh) {
    throw new TypeError('openTopic: gossip tunes the mesh, so it needs `mesh: true`')
  }

  const { resource, instance } = shareResource<Events, OpenTopic>(waypost, {
    title: `the topic '${name}'`,
    key: `topics ${JSON.stringify([name, password])}`,
    events: ['message', 'missed', 'size'],

    // Calls that share a subscription must agree on these settings, unless they leave one
    // undefined. A missing schema becomes null, so that it does not match an existing schema.
    settings: { schema: schema ?? null, compress, mesh },
    settingsByValue: { gossip: gossip && { ...GOSSIP_DEFAULTS, ...gossip } },
    create: (created, predecessor) =>
      startWhenReady(waypost, name, { ...options, mesh }, created, predecessor),
  })

  const handle = new OpenHandle(resource)
  const publish = (message: unknown, sendOptions: TopicSendOptions | undefined) =>
    resource.whenReady('send', sendOptions, (laterOptions = {}) =>
      (instance.subscription as Subscription).send(message, laterOptions),
    )

  const members = {
    name,
    get size() {
      return instance.subscription?.size ?? 0
    },
    send: (message: Message, sendOptions?: TopicSendOptions) =>
      handle.guard('send', sendOptions, (guarded) => publish(message, guarded)),
  }

  // Only the schema, if there is one, checks that the messages really have this type.
  return handle.expose(members, options) as Topic<Message>
}

function startWhenReady(
  waypost: Waypost,
  name: string,
  options: TopicOptions<unknown>,
  resource: Resource<Events>,
  predecessor: Promise<unknown> | undefined,
): OpenTopic {
  const topic: OpenTopic = {}

  const subscribe = async () => {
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

    await predecessor
    resource.closed.throwIfAborted()
    topic.subscription = new Subscription(host, name, cipher, options, resource)
  }

  resource.startAfter(getOpenHandle(waypost, 'openTopic'), () => {
    subscribe().catch((error) => resource.end(error))
  })

  return topic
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
