// Explains the shape that is pointed at or focused. The arrow keys move the focus from shape to shape.
for (const box of document.querySelectorAll(".explanation")) {
  const shapes = [...box.parentNode.querySelectorAll("[tabindex]")];
  shapes.forEach((shape, index) => {
    shape.onmouseenter = shape.onfocus = () => (box.textContent = shape.querySelector("title").textContent);
    shape.onkeydown = (event) => {
      const next = shapes[index + { ArrowDown: 1, ArrowUp: -1 }[event.key]];
      if (!next) return;
      event.preventDefault();
      next.focus();
    };
  });
}

// Shows one slide at a time.
for (const { children: [controls, { children: slides }] } of document.querySelectorAll(".slides")) {
  const [back, next] = controls.children;
  let current = 0;
  const move = (by) => {
    if (!slides[current + by]) return;
    current += by;
    [...slides].forEach((slide, index) => (slide.hidden = index !== current));
    back.ariaDisabled = current === 0;
    next.ariaDisabled = current === slides.length - 1;
  };
  back.onclick = () => move(-1);
  next.onclick = () => move(1);
  document.addEventListener("keydown", (event) => move({ ArrowLeft: -1, ArrowRight: 1 }[event.key]));
  controls.hidden = false;
  move(0);
}
