// Makes each <picture> follow the theme that is selected in mdBook, not that of the system.
{
  const page = document.documentElement;
  const sources = document.querySelectorAll('source[media*="prefers-color-scheme: dark"]');
  const update = () => {
    const isDark = page.matches('.ayu, .coal, .navy');
    for (const source of sources) source.media = isDark ? 'all' : 'not all';
  };
  new MutationObserver(update).observe(page, { attributeFilter: ['class'] });
  update();
}
