// The Durable Object class that serves WebTorrent tracker clients.

export { Tracker } from './tracker.ts'
