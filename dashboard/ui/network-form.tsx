// The form for choosing a network. The name is stored in the URL fragment, so links and reloads
// show the same network. `rest` is the part of that fragment after the page's name.

import { DEFAULT_NETWORK, isNetworkName } from '../../protocol/core/base/names.ts'
import { type PageName, pageAddress } from '../router.ts'
import { handleSubmit, Problem, readField, VERBATIM } from './form.tsx'

/** Returns the network named in the URL fragment, or undefined if that name is invalid. */
export function parseNetwork(rest: string): string | undefined {
  const network = rest || DEFAULT_NETWORK
  return isNetworkName(network) ? network : undefined
}

export function NetworkForm({ page, rest }: { page: PageName; rest: string }) {
  const id = `${page}-network`
  const isInvalid = parseNetwork(rest) === undefined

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
          value={rest || DEFAULT_NETWORK}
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
