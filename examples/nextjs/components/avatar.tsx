// Shows a person as an initial on their color.
const COLORS = ['#1971c2', '#c2255c', '#6741d9', '#0b7285', '#c2410c', '#087f5b', '#9c36b5']

/** Derives a color from a name, so that everyone sees a person in the same color. */
export function colorOf(name: string): string {
  const hash = [...name].reduce((sum, letter) => sum + letter.charCodeAt(0), 0)
  return COLORS[hash % COLORS.length]
}

export function Avatar({ name }: { name: string }) {
  return (
    <span
      className="avatar"
      role="img"
      aria-label={name}
      title={name}
      style={{ background: colorOf(name) }}
    >
      {[...name][0]}
    </span>
  )
}
