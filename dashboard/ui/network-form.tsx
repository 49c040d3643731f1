// The form for choosing a network. The name is stored as the subpath of the page's address, as in
// `#network/shop`, so links and reloads show the same network.

import { DEFAULT_NETWORK, isNetworkName } from '../../protocol/core/base/names.ts'
import { type PageName, pageAddress } from '../router.ts'
import { handleSubmit, Problem, readField, VERBATIM } from './form.tsx'

/** Returns the network named in the URL fragment, or undefined if that name is invalid. */
export function parseNetwork(subpath: string): string | undefined {
  const network = subpath || DEFAULT_NETWORK
  return isNetworkName(network) ? network : undefined
}

export function NetworkForm({ page, subpath }: { page: PageName; subpath: string }) {
  const id = `${page}-network`
  const isInvalid = parseNetwork(subpath) === undefined

  function show(form: HTMLFormElement) {
    location.hash = pageAddress(page, readField(form, 'network'))
  }

  return (
    <form class="field network-form" onSubmit={handleSubmit(show)}>
      <label for={id}>Network</label>
      <span class="joined-input">
        <input
          id={id}
          name="network"
          value={subpath || DEFAULT_NETWORK}
          maxlength={128}
          aria-invalid={isInvalid ? 'true' : 'false'}
          aria-describedby={`${id}-problem`}
          {...VERBATIM}
        />
        <button type="submit">Show</button>
      </span>
      <Problem id={`${id}-problem`}>
        {isInvalid &&
          'A name must start with a letter or digit, and may also contain . _ ~ : @ and -.'}
      </Problem>
    </form>
  )
}
