// Forms, their fields, and a button that asks for confirmation.

import { type Child, useState } from 'hono/jsx/dom'
import { DEFAULT_NETWORK, isNetworkName } from '../../protocol/core/base/names.ts'
import { type PageName, pageAddress } from '../router.ts'

/** Attributes for inputs that take ids, names or tokens, which the browser must not correct. */
export const VERBATIM = {
  autocomplete: 'off',
  autocapitalize: 'none',
  // hono omits an attribute whose value is `false`, but its type for `spellcheck` allows no string.
  spellCheck: 'false',
} as const

/** Returns a submit handler that stays on the page. */
export function handleSubmit(submit: (form: HTMLFormElement) => void) {
  return (event: Event) => {
    event.preventDefault()
    submit(event.currentTarget as HTMLFormElement)
  }
}

/** Returns a field's trimmed value. That of an unchecked box is empty. */
export function readField(form: HTMLFormElement, name: string): string {
  return String(new FormData(form).get(name) ?? '').trim()
}

export function Field(props: { for: string; label: string; children: Child }) {
  return (
    <div class="field">
      <label for={props.for}>{props.label}</label>
      {props.children}
    </div>
  )
}

/** An error message. It takes no space while it is empty. */
export function Problem({ id, children }: { id?: string; children?: Child }) {
  return (
    <p id={id} class="problem" role="alert">
      {children}
    </p>
  )
}

interface ConfirmButtonProps {
  readonly text: string
  /** What the button acts on, for screen readers. */
  readonly target: string
  onConfirm(): void
}

/** Asks for confirmation on the first click, and acts on the second. */
export function ConfirmButton({ text, target, onConfirm }: ConfirmButtonProps) {
  const [isConfirming, setConfirming] = useState(false)

  function click() {
    if (isConfirming) {
      onConfirm()
    }

    setConfirming(!isConfirming)
  }

  return (
    <button
      type="button"
      aria-label={`${isConfirming ? 'Confirm: ' : ''}${text} ${target}`}
      onClick={click}
      onBlur={() => setConfirming(false)}
    >
      {isConfirming ? 'Confirm' : text}
    </button>
  )
}

// ---- choosing a network -------------------------------------------------------------------------
//
// The name is stored as the subpath of the page's address, as in `#network/shop`, so links and
// reloads show the same network.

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
