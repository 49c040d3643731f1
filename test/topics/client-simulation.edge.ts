// Adds topics to the edge of the whole-client schedules. This file is bundled with the product.

import { TopicRelay } from '../../durable-objects/topics/topic-relay.ts'
import { topics } from '../../workers/topics/index.ts'
import { objects, routes } from '../sim/clients/entries/core.edge.ts'

Object.assign(routes, topics.routes)
Object.assign(objects, { TOPIC_RELAYS: TopicRelay })
