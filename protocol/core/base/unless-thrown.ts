// Runs a parser or a library that reports invalid input by throwing. For our own codecs, use
// `tryDecode`, which does not hide bugs.

/** Returns the result of `run`, or undefined if it throws. */
export function unlessThrown<Value>(run: () => Value): Value | undefined {
  try {
    return run()
  } catch {
    return undefined
  }
}
