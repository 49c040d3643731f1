// Makes the name and the media type of another user's file harmless. The sender chooses both, and
// they end up in the receiver's page, in an object URL or on its disk.

/** Longer file names and media types are shortened. */
export const LABEL_LENGTH_MAX = 255

/**
 * The media types that a browser shows without running scripts in the page's origin. An object URL
 * has that origin, so HTML or SVG from another user could read the page's keys.
 */
const INERT_TYPE =
  /^(image\/(avif|bmp|gif|heic|heif|jpeg|png|webp)|(audio|video)\/[a-z\d.-]+|application\/pdf|text\/plain)$/

/** Path separators, control characters, and the marks that can disguise a file's extension. */
const UNSAFE_IN_NAME = /[/\\\p{Cc}\p{Bidi_Control}]/gu

export function safeFileName(name: string): string {
  return name.slice(0, LABEL_LENGTH_MAX).replace(UNSAFE_IN_NAME, '_')
}

/** Any type that is not known to be inert becomes one that a browser only downloads. */
export function inertType(type: string): string {
  // Parameters are dropped, because a browser reads `image/png;,text/html` as HTML.
  const [mediaType = ''] = type.slice(0, LABEL_LENGTH_MAX).toLowerCase().split(';')
  return INERT_TYPE.test(mediaType) ? mediaType : 'application/octet-stream'
}
