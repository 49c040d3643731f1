// A large switch, with which a visitor breaks something.

interface SwitchProps {
  readonly title: string
  /** Undefined makes it an ordinary button, for something that cannot be switched off again. */
  readonly isOn: boolean | undefined
  /** Marks the one of several switches that the page is explaining. */
  readonly isCurrent?: boolean
  readonly disabled: boolean
  onClick(): void
}

export function Switch({ title, isOn, isCurrent, disabled, onClick }: SwitchProps) {
  const aria = isOn === undefined ? {} : { role: 'switch', 'aria-checked': String(isOn) }

  return (
    <button
      type="button"
      class={isCurrent ? 'switch current' : 'switch'}
      disabled={disabled}
      onClick={onClick}
      {...aria}
    >
      <span>{title}</span>
      <i aria-hidden="true" />
    </button>
  )
}
