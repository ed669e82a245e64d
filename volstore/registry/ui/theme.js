/** Apply the chosen theme before the first paint: only this script runs while the document is parsed. */
document.documentElement.dataset.theme = localStorage.getItem('volstore-theme') ?? ''
