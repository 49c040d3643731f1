// Shows how many hops and users a network's private routes have. Showing anything more could weaken
// the users' anonymity.

import { type PollingProps, usePolling, useResource } from '../../edge/resource.ts'
import { plural } from '../../format.ts'
import { Note, Panel } from '../../ui/panel.tsx'

export function PrivatePanel({ everyMs, ...resourceOptions }: PollingProps) {
  const routes = useResource<{ hops: number; users: number }>('network/private', resourceOptions)
  usePolling(routes, everyMs)

  const { value, failure } = routes
  const summary = value && `${plural(value.hops, 'hop')} and ${plural(value.users, 'user')}.`

  // Most edges do not enable private routes.
  const isDisabled = failure?.code === 'disabled'

  return (
    <Panel id="private-panel" title="Private routes" class="wide-panel" hidden={isDisabled}>
      <Note>{failure?.message ?? summary}</Note>
    </Panel>
  )
}
