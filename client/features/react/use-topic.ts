// The hook for topics.

import { loadCode } from '../../host/index.ts'
import type { Topic, TopicOptions } from '../topics/index.ts'
import { useClient } from './provider.ts'
import { useFeatureHandle } from './use-handle.ts'
import { useValue } from './values.ts'

/**
 * Subscribes to a topic while the component is mounted, and re-renders when its `state`, `error` or
 * `size` changes. It is undefined while the code for topics downloads, and while the name is
 * missing. It takes the options of `openTopic()`, of which `mesh` must be the same wherever the
 * topic is in use.
 *
 * @example
 * const [headline, setHeadline] = useState('')
 * const news = useTopic<string>('news')
 * useListener(news, 'message', setHeadline)
 */
export function useTopic<Message = unknown>(
  name: string | null | undefined,
  options?: TopicOptions<Message>,
): Topic<Message> | undefined {
  const waypost = useClient('useTopic')
  const open = async () => {
    const { openTopic } = await loadCode(() => import('../topics/index.ts'))
    return openTopic(waypost, name as string, options)
  }

  const key = JSON.stringify(['topic', name, options?.password, options?.mesh ?? false])
  const request = { parent: waypost, key, waypost, open }
  const topic = useFeatureHandle(name === undefined || name === null ? undefined : request)
  useValue(topic, 'size', ({ size }) => size)

  return topic
}
