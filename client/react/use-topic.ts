// `useTopic`, which imports the code for topics when it is first used.

import { loadCode, type Waypost } from '../core/index.ts'
import type { Topic, TopicOptions } from '../topics/index.ts'
import type { HandleKind } from './handle-kind.ts'
import type { HandleStatus, Pending } from './types.ts'
import { useHandle } from './use-handle.ts'

/** Tells `useHandle` how to open a topic, when to render again, and what its status is. */
const topicKind: HandleKind<Waypost, string, TopicOptions<unknown>, Topic, Pick<Topic, 'size'>> = {
  async open(waypost, name, options) {
    const { openTopic } = await loadCode(() => import('../topics/index.ts'))
    return openTopic(waypost, name, options)
  },
  watch: (topic, onChange) => [topic.on('state', onChange), topic.on('size', onChange)],
  read: ({ state, error, size }) => ({ state, error, size }),
}

/**
 * Subscribes to a topic while the component is mounted. Use `useListener` to receive its messages.
 *
 * @example
 * const [headline, setHeadline] = useState('')
 * const [news, { size }] = useTopic<string>(waypost, 'news')
 * useListener(news, 'message', setHeadline)
 */
export function useTopic<Message = unknown>(
  waypost: Pending<Waypost>,
  name: string | null | undefined,
  options?: TopicOptions<Message>,
): [Topic<Message> | undefined, HandleStatus & Partial<Pick<Topic, 'size'>>] {
  return useHandle(topicKind, waypost, name, options) as ReturnType<typeof useTopic<Message>>
}
