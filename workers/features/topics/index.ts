// The routes of topics, which deliver published messages to many subscribers. The Worker admits a
// subscriber just as it admits a room member, and then finds a relay object with spare capacity.
// Operators can also list the largest topics, as their roots last reported them.

import * as v from 'valibot'
import type { TopicRelay } from '../../../durable-objects/features/topics/index.ts'
import { BoundedMap } from '../../../protocol/core/base/containers/bounded-map.ts'
import { toBase64url } from '../../../protocol/core/base/formats/encoding.ts'
import { METRICS_SERVICE, type SourceService } from '../../../protocol/core/edge/metrics.ts'
import { serviceClient } from '../../../protocol/core/edge/service-object.ts'
import { peerIdText } from '../../../protocol/core/identity/peer-id.ts'
import {
  isNode,
  RELAY_HEADER,
  ROOT,
  regionOfNode,
  relayObjectName,
  TAG_PATTERN,
  type TopicAddress,
} from '../../../protocol/features/topics/address.ts'
import type { Redirect } from '../../../protocol/features/topics/relay/tree.ts'
import type { NewSubscriber } from '../../../protocol/features/topics/relay/types.ts'
import { TOPICS_LISTED_MAX, type TopicSummary } from '../../../protocol/features/topics/summary.ts'
import type { EdgeContext, EdgeFeature, Env, Namespace, Route, Stub } from '../../core/feature.ts'
import { type RouteContext, route } from '../../core/route.ts'
import * as s from '../../core/schema.ts'
import { socketRequest, socketRoute } from '../../core/sockets.ts'
import { getRequestRegion } from '../../routing/region.ts'

interface Bindings extends Env {
  readonly TOPIC_RELAYS: Namespace<Stub<TopicRelay>>
}

const TOPIC_NAME_FORM = new RegExp(`^(?!waypost/)${s.ROOM_NAME_FORM.source}`, 'u')

/**
 * The topic's path parameter is called `room`, because the `rooms` list in a token also controls
 * access to topics.
 */
const subscribePath = {
  room: s.described(
    'The name of the topic: any text on one line',
    s.name(TOPIC_NAME_FORM, 'on one line that does not begin with waypost/'),
  ),
}
const subscribeQuery = {
  network: s.network,
  tag: s.described(
    'Derived from the password, if the topic has one',
    v.optional(v.pipe(v.string(), v.regex(new RegExp(TAG_PATTERN)))),
  ),
}
type TopicContext = RouteContext<{ path: typeof subscribePath; query: typeof subscribeQuery }>

const Topic = s.titled('Topic', {
  name: v.string(),
  hasPassword: v.boolean(),
  size: s.described('Subscribers', s.count),
  messagesPerSecond: s.described('Estimated rate between the last two reports', s.decimal),
  objects: s.described('Relay objects', s.count),
  regions: s.described(
    'Regions that have their own relay object, not counting the root',
    v.array(v.string()),
  ),
  reportedAtMs: s.described('Time of the last report. Idle topics do not report', s.ms),
})

const topicListRoute: Route = route({
  summary: "List a network's topics with their size, message rate and topology",
  access: 'viewer',
  query: { network: s.network },
  responses: {
    200: s.json(
      `The ${TOPICS_LISTED_MAX} largest`,
      v.object({ atMs: s.ms, total: s.count, topics: v.array(Topic) }),
    ),
  },
  async handler(c) {
    const service = serviceClient<SourceService>(c.env, METRICS_SERVICE)
    const { details, total } = await service.largest('topic', c.get('network'), TOPICS_LISTED_MAX)

    return c.json({ atMs: Date.now(), total, topics: details as TopicSummary[] })
  },
})

export const topics: EdgeFeature = {
  name: 'topics',
  objects: { TOPIC_RELAYS: 'TopicRelay' },
  routes: {
    ...socketRoute('/v1/topics/:room', {
      summary: 'Subscribe to a topic over a WebSocket',
      access: { right: 'join' },
      description:
        'The join request and the pass are sent as subprotocols, as for a room. The frames are defined in protocol/features/topics/frames.ts.',
      path: subscribePath,
      query: subscribeQuery,
      errors: { 400: ['bad-name'] },
      handler: subscribe,
      findObject: findRelayOfLease,
    }),
    'GET /network/topics': topicListRoute,
  },
}

/**
 * Caches the node that accepted the last subscriber of each topic and region, so that a surge of
 * subscribers bypasses the root.
 */
const nodeCache = new BoundedMap<string, { readonly node: string; readonly untilMs: number }>(1_000)
/**
 * How long a node stays cached. After that, new subscribers start at the root again, so that they
 * fill any capacity that has become free in the tree.
 */
const NODE_CACHE_MS = 5_000

function readTopic(c: TopicContext): TopicAddress {
  return {
    network: c.get('network'),
    name: c.req.valid('param').room,
    tag: c.req.valid('query').tag ?? '',
  }
}

function getRelay(c: EdgeContext, topic: TopicAddress, node: string): Stub<TopicRelay> {
  const locationHint = regionOfNode(node)
  return (c.env as Bindings).TOPIC_RELAYS.getByName(
    relayObjectName(topic, node),
    locationHint && { locationHint },
  )
}

/**
 * `socketRoute` also adds a route at which a subscriber renews its lease. That request must reach
 * the object with the socket, whose node begins the lease's id.
 */
function findRelayOfLease(c: TopicContext, leaseId: string): Stub<TopicRelay> | undefined {
  const [node = ''] = leaseId.split(':')
  return isNode(node) ? getRelay(c, readTopic(c), node) : undefined
}

/**
 * By now, `socketRoute` has verified the client's `join` request. It may also have issued a new
 * admission pass for the client's next connection, which the relay object hands over.
 */
function subscribe(c: TopicContext): Promise<Response> {
  const join = c.get('join')
  return joinTree(c, readTopic(c), {
    peer: peerIdText(join.peer),
    connectionId: toBase64url(join.session),
    region: getRequestRegion(c.req.raw),
    pass: c.get('newPass') ?? '',
  })
}

/**
 * Follows the relay objects' redirects. The loop always ends, because each redirect leads one level
 * down the tree. The only exception is the first redirect, which may lead from a cached node back
 * to the root.
 */
async function joinTree(
  c: EdgeContext,
  topic: TopicAddress,
  subscriber: NewSubscriber,
): Promise<Response> {
  const cacheKey = JSON.stringify([topic.network, topic.name, topic.tag, subscriber.region])
  const cached = nodeCache.get(cacheKey)
  const isFresh = cached !== undefined && Date.now() < cached.untilMs

  let node = isFresh ? cached.node : ROOT
  let redirect: Redirect | undefined

  for (;;) {
    // The previous redirect tells the object that its parent has sent us, and the topic's size.
    const headers = {
      [RELAY_HEADER.subscriber]: encodeURIComponent(JSON.stringify({ ...subscriber, redirect })),
    }
    const relay = getRelay(c, topic, node)
    const response = await relay.fetch(await socketRequest(c, headers))

    const redirectJson = response.headers.get(RELAY_HEADER.redirect)
    if (redirectJson === null) {
      // This object has answered the upgrade. We cache its node only if a redirect led us here. If
      // every subscriber renewed the entry, it would never expire while the topic is busy.
      if (redirect !== undefined) {
        nodeCache.set(cacheKey, { node, untilMs: Date.now() + NODE_CACHE_MS })
      }

      return response
    }

    redirect = JSON.parse(redirectJson) as Redirect
    node = redirect.node
  }
}
