/** What the user has typed and not sent. It outlasts a visit to another page, and the end of a session. */

/**
 * The forms that have been begun, by `owner` and subject. The owner is the name of the token that has begun the form,
 * or '' for a visitor who was not signed in.
 * @type {Map<string, {owner: string, isUnsent: () => boolean}>}
 */
export const forms = new Map()

export const unsentForms = () => [...forms.values()].filter((form) => form.isUnsent())

/** Whether text has been typed into a dialog in this place. @param {ParentNode} place */
export const hasUnsentDialog = (place) => place.querySelector('[data-unsent]') !== null

// Without edits, a form begins with its subject as it is now, not as it was at the last visit.
addEventListener('hashchange', () => forms.forEach((form, of) => form.isUnsent() || forms.delete(of)))
addEventListener('beforeunload', (event) => {
  if (unsentForms().length || hasUnsentDialog(document)) event.preventDefault()
})
