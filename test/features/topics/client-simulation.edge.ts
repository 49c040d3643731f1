// Adds topics to the edge of the whole-client schedules. This file is bundled with the product.

import { TopicRelay } from '../../../durable-objects/features/topics/topic-relay.ts'
import { topics } from '../../../workers/features/topics/index.ts'
import { objects, routes } from '../../sim/clients/entries/core.edge.ts'

// The results are exported because the bundler drops a module of which nothing is used.
export const routesWithTopics = Object.assign(routes, topics.routes)
export const objectsWithTopics = Object.assign(objects, { TOPIC_RELAYS: TopicRelay })
