// A button that needs two presses: the first asks for confirmation, and the second acts.

import { make, setText } from './dom.ts'

/** `target` names the object of the action for screen readers. */
export function confirmButton(text: string, target: string, act: () => void): HTMLButtonElement {
  const button = make('button', { type: 'button' })
  const label = `${text}: ${target}`
  let isAsked = false
  const say = (asked: boolean) => {
    isAsked = asked
    setText(button, asked ? 'Really?' : text)
    button.setAttribute('aria-label', asked ? `Really? ${label}` : label)
  }
  say(false)
  button.addEventListener('blur', () => say(false))
  button.addEventListener('click', () => {
    if (isAsked) act()
    say(!isAsked)
  })
  return button
}
