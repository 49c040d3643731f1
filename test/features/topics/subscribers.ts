// Subscribers that run in the test process, each with a record of what it received.

import { expect, vi } from 'vitest'
import {
  openTopic,
  type TopicMessageInfo,
  type TopicOptions,
} from '../../../client/features/topics/index.ts'
import { openClient } from '../../support/clients/clients.ts'
import type { NodeOptions } from '../../support/clients/relay-client.ts'

export async function subscribe(
  edge: string,
  name: string,
  options: TopicOptions<unknown> = {},
  client?: NodeOptions,
) {
  const waypost = await openClient(edge, client)
  const topic = await openTopic(waypost, name, options).ready
  const messages: unknown[] = []
  const infos: TopicMessageInfo[] = []
  topic.on('message', (message, info) => {
    messages.push(message)
    infos.push(info)
  })

  const missed = vi.fn()
  topic.on('missed', missed)

  const has = (...expected: readonly unknown[]) => expect.poll(() => messages).toEqual(expected)
  return { waypost, topic, messages, infos, missed, has }
}
