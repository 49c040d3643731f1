// Subscribes to a topic. With `?mesh`, it joins the mesh of another topic instead.

import { createClient } from '../../client/base.ts'
import { openTopic } from '../../client/features/topics/index.ts'
import { run } from './topic.ts'

run(async (onMessage) => {
  const waypost = createClient({ edge: '/edge' })
  const topic = new URLSearchParams(location.search).has('mesh')
    ? openTopic<string>(waypost, 'scores', { mesh: true })
    : openTopic<string>(waypost, 'news')
  topic.on('message', onMessage)

  await topic.ready
  return (text) => topic.send(text)
})
