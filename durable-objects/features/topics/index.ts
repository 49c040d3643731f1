// The Durable Object class of topics.

export { TopicRelay } from './topic-relay.ts'
